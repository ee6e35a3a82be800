"""Folders with notes."""

from plain import postgres
from plain.postgres import types


@postgres.register_model
class Folder(postgres.Model):
    name = types.TextField(max_length=100)

    model_options = postgres.Options(constraints=[postgres.UniqueConstraint(fields=["name"], name="folder_name")])


@postgres.register_model
class Note(postgres.Model):
    folder = types.ForeignKeyField(Folder, on_delete=postgres.CASCADE)
    text = types.TextField()
    created_at = types.DateTimeField(create_now=True)

    model_options = postgres.Options(indexes=[postgres.Index(fields=["folder"], name="note_folder")])

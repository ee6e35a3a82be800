"""Stores notes, and leaves a job for the worker."""

from app.notes.jobs import CountWords
from app.notes.models import Folder, Note

kept, dropped = (Folder.query.create(name=name) for name in ("kept", "dropped"))
for folder, text in ((kept, "one two"), (kept, "three four five"), (dropped, "six")):
    Note.query.create(folder=folder, text=text)
dropped.delete()
assert Note.query.count() == 2
CountWords(kept).run_in_worker()

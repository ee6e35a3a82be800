"""A job whose argument is a stored row."""

from plain.cache import cache
from plain.jobs import Job, register_job

from .models import Note


@register_job
class CountWords(Job):
    def __init__(self, folder):
        self.folder = folder

    def run(self):
        cache.set(
            "words", sum(len(note.text.split()) for note in Note.query.filter(folder=self.folder)), expiration=3600
        )

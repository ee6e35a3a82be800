"""Reads what has been appended to log files."""


class Tail:
    """Follows all files below `folder` that match `pattern`, also those that appear later."""

    def __init__(self, folder, pattern):
        self.folder = folder
        self.pattern = pattern
        self.offsets = {}

    def new_lines(self):
        """The path and text of each complete line that no earlier call has returned."""
        lines = []
        for path in sorted(self.folder.glob(self.pattern)):
            offset = self.offsets.get(path, 0)
            with path.open("rb") as file:
                file.seek(offset)
                complete, newline, _ = file.read().rpartition(b"\n")

            self.offsets[path] = offset + len(complete) + len(newline)
            lines += [(path, line) for line in complete.decode(errors="replace").splitlines()]
        return lines

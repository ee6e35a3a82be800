"""The suite `./dev compat arrow`; see `__main__.py`."""

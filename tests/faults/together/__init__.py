"""One long-lived cluster with every feature on, under all commands in random order. `__main__` describes the run."""

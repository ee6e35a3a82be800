"""Random histories, each of which ends in a flashback. `__main__` describes the test."""

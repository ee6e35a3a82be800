"""The fault test `kubernetes`. `__main__` describes it."""

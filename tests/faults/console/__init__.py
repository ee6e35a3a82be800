"""The fault test `console`. `__main__` describes it."""

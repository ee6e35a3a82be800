"""`./dev bench growth`: the shapes are in `statements`, `schemas`, `programs` and `values`."""

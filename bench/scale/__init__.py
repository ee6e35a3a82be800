"""`./dev bench scale`: how capacity grows with the nodes."""

"""The parts of `./dev cluster`: a cluster under overload, with age, and through all its nodes."""

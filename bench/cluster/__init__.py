"""Benchmarks of a cluster under overload, with many dead rows, and with clients on all nodes."""

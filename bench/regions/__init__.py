"""Benchmarks of region operations: splits, moves, failover, idle regions and membership changes."""

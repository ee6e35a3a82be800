"""Looks for faults with seeds that no run has tried. The gate repeats its seeds, so it finds only regressions.

`trials` lists what can be tried, `plan` divides the time, and `runner` runs one trial and records its outcome.
A failed trial does not run again in the same search: one that fails only sometimes is a fault too.
"""

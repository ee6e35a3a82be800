"""Every function with long, deep, wide and repetitive arguments, on one node with 512 MiB."""

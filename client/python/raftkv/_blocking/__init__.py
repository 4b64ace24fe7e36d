"""The blocking interface. Only `runtime` is written by hand; `generate_blocking.py` derives the other modules."""

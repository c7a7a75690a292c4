"""What the Python tests and benchmarks share. It needs only the standard library, and `tests/tools` on PYTHONPATH."""

//! Nothing here: the suite is in `tests/`, and `test_rust_client.py` runs it.

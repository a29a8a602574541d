"""What all tests share. README.md, one directory up, says how to write a test."""

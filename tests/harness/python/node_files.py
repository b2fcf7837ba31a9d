"""Reads the files of a running node, to search them for secrets."""


def read_if_present(path):
    """A running node may delete an obsolete file after it was listed."""
    try:
        return path.read_bytes().rstrip(b"\0")
    except FileNotFoundError:
        return b""

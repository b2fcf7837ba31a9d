"""Reads the files of a running node, to search them for secrets."""

import ctypes
import struct

# The mark of a snapshot, and file format 3. See cluster/src/storage/snapshot/format.rs.
COMPRESSED_SNAPSHOT = b"RKSNAP\r\n\x03\0\0\0"


def read_if_present(path):
    """The file, followed by the content of a compressed snapshot in it. A running node may delete a listed file."""
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return b""
    return content.rstrip(b"\0") + b"".join(snapshot_blocks(content))


def snapshot_blocks(content):
    """Decompresses as many blocks as are complete, because a node may be writing the snapshot."""
    _, _, snapshot = content.partition(COMPRESSED_SNAPSHOT)
    at = 4 + int.from_bytes(snapshot[:4], "little")
    while at + 8 <= len(snapshot):
        length, compressed_length = struct.unpack_from("<II", snapshot, at)
        compressed, block = snapshot[at + 8 : at + 8 + compressed_length], ctypes.create_string_buffer(length)
        # The total length follows the last block, and its upper half is zero.
        if not 0 < compressed_length == len(compressed):
            return
        assert ctypes.CDLL("liblz4.so.1").LZ4_decompress_safe(compressed, block, compressed_length, length) == length
        yield block.raw
        at += 8 + compressed_length

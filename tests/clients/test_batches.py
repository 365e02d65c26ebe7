"""Batches that are large, that expand a lot, or that the broker recompresses."""

import struct
import time

import batches
import crc32c
import lz4.frame
import zstandard
from harness import same, test
from protocol import NONE, fetch_body, offset_of, produced

ZSTD = 4
MAX_TIMESTAMP = -3


def zstd_batch(count, value, first_ms):
    """A zstd batch of keyed records whose timestamps rise by 1 ms, compressed as a stream."""
    varint, stream, body = batches._varint, zstandard.ZstdCompressor().compressobj(), bytearray()
    for delta in range(count):
        head = b"\0" + varint(delta) + varint(delta) + varint(1) + b"k" + varint(len(value))
        for piece in (varint(len(head) + len(value) + 1), head, value, varint(0)):
            body += stream.compress(piece)
    body += stream.flush()
    checked = struct.pack(">hiqqqhii", ZSTD, count - 1, first_ms, first_ms + count - 1, -1, -1, -1, count) + body
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, batches.crc32c(checked)) + checked


@test()
def a_batch_that_expands_far_is_validated_and_searched(t):
    """A zstd batch that expands to 40 MB is accepted by a compacted topic, and ListOffsets finds its records."""
    topic, now = t.topic(cleanup_policy="compact"), int(time.time() * 1000)
    with t.connect() as c:
        same(produced(c, topic, zstd_batch(40, bytes(1_000_000), now)).ErrorCode, NONE, "produce")
        for timestamp, offset in ((now + 30, 30), (MAX_TIMESTAMP, 39)):
            got = offset_of(c, topic, timestamp)
            same((got.ErrorCode, got.Timestamp, got.Offset), (NONE, now + offset, offset), f"at {timestamp}")


@test()
def max_timestamp_of_records_without_timestamps(t):
    """Where no record has a timestamp, MAX_TIMESTAMP is the first record."""
    topic = t.topic()
    with t.connect() as c:
        same(produced(c, topic, batches.batch([(b"k", b"v")] * 2, timestamp=-1)).ErrorCode, NONE, "produce")
        got = offset_of(c, topic, MAX_TIMESTAMP)
        same((got.ErrorCode, got.Timestamp, got.Offset), (NONE, -1, 0))


@test()
def lz4_level_has_an_effect(t):
    """The default level 9 selects the fast compressor; the other levels compress more as they rise."""
    sent = batches.batch([(None, b"".join(b"word%d " % (n * n % 1009 % (n % 97 + 1)) for n in range(30_000)))])
    sizes = []
    for level in (9, 3, 17):
        topic = t.topic(f"level{level}", compression_type="lz4", compression_lz4_level=level)
        with t.connect() as c:
            same(produced(c, topic, sent).ErrorCode, NONE, "produce")
            stored = c.call("Fetch", 12, fetch_body(topic)).Responses[0].Partitions[0].Records
        assert lz4.frame.decompress(stored[batches.HEADER_SIZE:]) == sent[batches.HEADER_SIZE:], "the records"
        sizes.append(len(stored))
    assert sizes[0] > sizes[1] > sizes[2], f"sizes at levels 9, 3 and 17: {sizes}"


@test()
def a_batch_of_40_megabytes_is_stored_and_fetched(t):
    """With max.message.bytes=52428800 a batch of 40 MB is accepted, and fetched whole whatever the fetch's limits."""
    topic = t.topic(max_message_bytes=52428800)
    sent = bytearray(batches.batch([(None, bytes(range(250)) * 160_000)], crc=0))
    struct.pack_into(">I", sent, 17, crc32c.crc32c(sent[21:]))
    with t.connect() as c:
        same(produced(c, topic, bytes(sent)).ErrorCode, NONE, "produce")
        stored = c.call("Fetch", 12, fetch_body(topic)).Responses[0].Partitions[0].Records
    assert stored[16:] == sent[16:], "the batch"

"""Runs a command under a seccomp filter that imitates gVisor: madvise fails with EINVAL for MADV_POPULATE_*."""

import ctypes
import errno
import os
import platform
import struct
import sys

MADVISE = {"x86_64": 28, "aarch64": 233}[platform.machine()]
POPULATE_READ, POPULATE_WRITE = 22, 23
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
# Offsets in struct seccomp_data.
NUMBER, THIRD_ARGUMENT = 0, 32
FAIL, ALLOW = 0x0005_0000, 0x7FFF_0000
PR_SET_SECCOMP, SECCOMP_MODE_FILTER = 22, 2

# The operation, the instructions to skip if true and if false, and the operand.
FILTER = [
    (LOAD, 0, 0, NUMBER),
    (JUMP_IF_EQUAL, 0, 4, MADVISE),
    (LOAD, 0, 0, THIRD_ARGUMENT),
    (JUMP_IF_EQUAL, 1, 0, POPULATE_READ),
    (JUMP_IF_EQUAL, 0, 1, POPULATE_WRITE),
    (RETURN, 0, 0, FAIL | errno.EINVAL),
    (RETURN, 0, 0, ALLOW),
]

libc = ctypes.CDLL(None)
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in FILTER))
program = struct.pack("HP", len(FILTER), ctypes.addressof(code))
assert libc.prctl(PR_SET_SECCOMP, ctypes.c_ulong(SECCOMP_MODE_FILTER), program) == 0
assert libc.madvise(None, ctypes.c_size_t(0), POPULATE_READ) == -1
os.execvp(sys.argv[1], sys.argv[1:])

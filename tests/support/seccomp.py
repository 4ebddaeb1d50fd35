"""Makes system calls fail with EPERM in the calling thread and its descendants. A seccomp(2) filter is permanent."""

import ctypes
import errno
import platform
import struct

_SET_NO_NEW_PRIVILEGES, _SET_SECCOMP, _FILTER = 38, 22, 2  # prctl(2)
_LOAD, _EQUAL, _RETURN = 0x20, 0x15, 0x06  # BPF opcodes; an instruction is opcode, two jump offsets, operand
_ALLOW, _ERRNO = 0x7FFF0000, 0x00050000
_LINK = {"x86_64": (86, 265), "aarch64": (37, 37)}  # link(2) and linkat(2)
_SET_ID = {"x86_64": (105, 106), "aarch64": (146, 144)}  # setuid(2) and setgid(2)
_PIDFD_GETFD = 438


def forbid_links() -> None:
    """Simulate a file system without hard links, such as vfat."""
    _forbid(*_LINK[platform.machine()])


def forbid_setuid() -> None:
    """Forbid setting the user and group ids, as `SystemCallFilter=~@privileged` does in the systemd units."""
    _forbid(*_SET_ID[platform.machine()])


def forbid_copying_descriptors() -> None:
    """Forbid pidfd_getfd(2), as Docker's default filter does."""
    _forbid(_PIDFD_GETFD, _PIDFD_GETFD)


def _forbid(first_call: int, second_call: int) -> None:
    instructions = [
        (_LOAD, 0, 0, 0),  # the number of the system call
        (_EQUAL, 2, 0, first_call),
        (_EQUAL, 1, 0, second_call),
        (_RETURN, 0, 0, _ALLOW),
        (_RETURN, 0, 0, _ERRNO | errno.EPERM),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    prctl.argtypes = [ctypes.c_int, ctypes.c_ulong, ctypes.c_char_p, ctypes.c_ulong, ctypes.c_ulong]
    for option in ((_SET_NO_NEW_PRIVILEGES, 1, None, 0, 0), (_SET_SECCOMP, _FILTER, program, 0, 0)):
        if prctl(*option) != 0:
            raise OSError(ctypes.get_errno(), "cannot install the seccomp filter")

"""A raw SASL GSSAPI client on the system's library. It uses the default ticket cache."""

import ctypes
import functools
from collections.abc import Callable
from ctypes import byref, c_size_t, c_uint32, c_void_p

import wire

MUTUAL, INTEGRITY = 2, 32
NO_SECURITY_LAYER = b"\1\0\0\0"


class Refused(Exception):
    """The broker has returned an error."""


class _Buffer(ctypes.Structure):
    _fields_ = (("length", c_size_t), ("value", ctypes.POINTER(ctypes.c_char)))

    def read(self) -> bytes:
        return ctypes.string_at(self.value, self.length)


def _input(data: bytes) -> object:
    return byref(_Buffer(len(data), ctypes.create_string_buffer(data)))


@functools.cache
def _library() -> ctypes.CDLL:
    return ctypes.CDLL("libgssapi_krb5.so.2")


def _call(name: str, *arguments: object) -> None:
    minor = ctypes.c_int32()
    major = getattr(_library(), name)(byref(minor), *arguments)
    assert major in (0, 1), f"{name}: major status {major:#x}, minor status {minor.value}"


class Login:
    """One login. The library's few KiB for it are not freed."""

    def __init__(self, service: str = "kafka", is_mutual: bool = True) -> None:
        self.context, self.name, self.is_mutual = c_void_p(), c_void_p(), is_mutual
        _call("gss_import_name", _input(f"{service}/localhost".encode()), None, byref(self.name))
        self.token = self._step(b"")

    def _step(self, reply: bytes) -> bytes:
        token, flags = _Buffer(), c_uint32(INTEGRITY | MUTUAL * self.is_mutual)
        inputs = (None, byref(self.context), self.name, None, flags, 0, None, _input(reply))
        _call("gss_init_sec_context", *inputs, None, byref(token), None, None)
        return token.read()

    def last_message(self, send: Callable[[bytes], bytes], choice: bytes = NO_SECURITY_LAYER) -> bytes:
        """Runs the exchange up to the client's last message."""
        reply, offer, signed = send(self.token), _Buffer(), _Buffer()
        if self.is_mutual:
            reply = send(self._step(reply))
        _call("gss_unwrap", self.context, _input(reply), byref(offer), None, None)
        assert len(offer.read()) == 4 and offer.read()[0] == 1, offer.read()
        _call("gss_wrap", self.context, 0, 0, _input(choice), None, byref(signed))
        return signed.read()

    def run(self, connection: wire.Connection, choice: bytes = NO_SECURITY_LAYER) -> None:
        send = handshake(connection)
        assert send(self.last_message(send, choice)) == b""


def handshake(connection: wire.Connection) -> Callable[[bytes], bytes]:
    """Begins an exchange, and returns the function that sends a message."""

    def send(message: bytes) -> bytes:
        response = connection.call("SaslAuthenticate", 2, {"AuthBytes": message})
        if response.ErrorCode:
            raise Refused(response.ErrorMessage)
        return bytes(response.AuthBytes)

    assert connection.call("SaslHandshake", 1, {"Mechanism": "GSSAPI"}).ErrorCode == 0
    return send

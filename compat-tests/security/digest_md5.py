"""The client side of DIGEST-MD5 (RFC 2831), as a member or as a client, with any user and authorization id."""

import hashlib
import re
import socket
import struct

from harness.types import required

MAGIC = 0x5F2435013501EDCC
IN_PROGRESS, SUCCESS, ERROR = 0, 1, -1
MEMBER_URI, CLIENT_URI = "zookeeper-quorum/zk-quorum-sasl-md5", "zookeeper/zk-sasl-md5"


def packet(status: int, token: bytes = b"") -> bytes:
    return struct.pack(">qii", MAGIC, status, len(token)) + token


def receive(sock: socket.socket) -> tuple[int, bytes | None] | None:
    """(status, token), or None if the connection is closed."""
    head = read_exactly(sock, 16)
    if head is None:
        return None
    magic, status, length = struct.unpack(">qii", head)
    assert magic == MAGIC, hex(magic)
    return status, read_exactly(sock, length) if length > 0 else b""


def read_exactly(sock: socket.socket, count: int) -> bytes | None:
    data = b""
    while len(data) < count:
        try:
            piece = sock.recv(count - len(data))
        except ConnectionResetError:
            return None
        if not piece:
            return None
        data += piece
    return data


def response(
    challenge: bytes, user: str, password: str, authorization: str | None = None, uri: str = MEMBER_URI
) -> bytes:
    nonce = required(re.search(rb'nonce="([^"]*)"', challenge))[1].decode()
    md5 = lambda data: hashlib.md5(data).digest()
    realm, cnonce, count = uri.partition("/")[2], "0123456789abcdef", "00000001"
    secret = md5(f"{user}:{realm}:{password}".encode()) + f":{nonce}:{cnonce}".encode()
    if authorization is not None:
        secret += f":{authorization}".encode()
    digest = f"{md5(secret).hex()}:{nonce}:{count}:{cnonce}:auth:{md5(f'AUTHENTICATE:{uri}'.encode()).hex()}"
    text = (
        f'charset=utf-8,username="{user}",realm="{realm}",nonce="{nonce}",nc={count},cnonce="{cnonce}",'
        f'digest-uri="{uri}",maxbuf=65536,response={md5(digest.encode()).hex()},qop=auth'
    )
    return (text + (f',authzid="{authorization}"' if authorization is not None else "")).encode()


def authenticate(sock: socket.socket, user: str, password: str, authorization: str | None = None) -> bool:
    """Returns whether the server accepts the credentials."""
    sock.sendall(packet(IN_PROGRESS))
    reply = receive(sock)
    if reply is None or reply[0] != IN_PROGRESS:
        return False
    sock.sendall(packet(IN_PROGRESS, response(required(reply[1]), user, password, authorization)))
    reply = receive(sock)
    return reply is not None and reply[0] == SUCCESS

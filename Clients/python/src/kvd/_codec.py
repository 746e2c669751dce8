"""Converts values to bytes, and embeds those in the JSON documents of the HTTP API."""

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar, cast

from ._errors import DecodeError

V = TypeVar("V")

JSON_TYPE = "application/json"
TEXT_TYPE = "text/plain; charset=utf-8"
# The first bytes of JSON strings and null. See `content_type`.
TEXT_STARTS = b'"n'

dumps = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
quote_json: Callable[[str], str] = json.encoder.encode_basestring
_scan = json.JSONDecoder().raw_decode
# Leaves integers unconverted, since Python refuses to convert very long ones.
_scan_value = json.JSONDecoder(parse_int=len).raw_decode
_SEPARATORS = re.compile(r"[\s,:]*")
_WHITESPACE = re.compile(r"\s*")


@dataclass(frozen=True)
class Codec(Generic[V]):
    """How the values of a map or log are stored."""

    encode: Callable[[V], bytes]
    decode: Callable[[bytes], V]
    content_type: str = "application/octet-stream"

    def __post_init__(self) -> None:
        if not re.fullmatch(r"[ -~]{1,255}", self.content_type):
            raise ValueError(f"Invalid content type: {self.content_type!r}")


def _encode_text(value: str) -> bytes:
    if not isinstance(value, str):
        raise TypeError(f"The codec TEXT stores str, not {type(value).__name__}.")
    return value.encode()


def _encode_bytes(value: bytes) -> bytes:
    if type(value) is bytes:
        return value
    if not isinstance(value, (bytes, bytearray, memoryview)):
        raise TypeError(f"The codec BYTES stores bytes, not {type(value).__name__}.")
    return bytes(value)


def encode_all(codec: Codec[V], values: Iterable[V]) -> list[bytes]:
    """Bytes need no call for each value."""
    items: list[Any] = list(values)
    return items if codec is BYTES and set(map(type, items)) == {bytes} else list(map(codec.encode, items))


def _json_encoder() -> Callable[[Any], bytes]:
    """`JSONEncoder.encode` builds a new encoder for each call, which takes as long as encoding a short value."""
    try:
        chunks = cast(Any, json.encoder).c_make_encoder(
            None, json.JSONEncoder().default, quote_json, None, ":", ",", False, False, False)
    except (AttributeError, TypeError):
        return lambda value: dumps(value).encode()

    def encode(value: Any) -> bytes:
        try:
            return "".join(chunks(value, 0)).encode()
        except RecursionError:
            # This one detects circular references.
            return dumps(value).encode()

    return encode


def _decode_json(data: bytes) -> Any:
    """`json.loads` takes as long to detect the encoding and to skip whitespace as to parse a short value."""
    try:
        value, end = _scan(text := data.decode())
        if end == len(text):
            return value
    except ValueError:
        pass
    return json.loads(data)


JSON: Codec[Any] = Codec(_json_encoder(), _decode_json, JSON_TYPE)
TEXT: Codec[str] = Codec(_encode_text, bytes.decode, TEXT_TYPE)
BYTES: Codec[bytes] = Codec(_encode_bytes, bytes)


def decode(codec: Codec[V], data: bytes, key: object) -> V:
    try:
        return codec.decode(data)
    except Exception as error:
        failure = DecodeError(f"Cannot decode the value of {key!r}: {error}")
        failure.data = data
        raise failure from error


def content_type(codec: Codec[Any], data: bytes) -> str:
    """JSON strings and null are labelled as text. Batches cannot label them otherwise, and in a worker's job the JSON
    string "1" would look like the counter 1."""
    return TEXT_TYPE if codec.content_type == JSON_TYPE and data[:1] in TEXT_STARTS else codec.content_type


def embed(label: str, data: bytes) -> str | None:
    """Returns the JSON with which a batch or a job's result stores `data`, or None if that requires base64."""
    if label == JSON_TYPE:
        return data.decode()
    return quote_json(data.decode()) if label == TEXT_TYPE else None


def embed_base64(data: bytes) -> str:
    return f'"{b64encode(data).decode()}"'


def embed_any(label: str, data: bytes) -> str:
    """Like `embed`, but falls back to base64, and then adds the member that says so."""
    return embed(label, data) or embed_base64(data) + ',"base64":true'


def stored_bytes(item: dict[str, Any]) -> bytes:
    """Returns the value in the result of a batch or a listing."""
    text: str = item["value"]
    return b64decode(text) if "base64" in item else text.encode()


def scan_object(text: str, index: int = 0) -> tuple[dict[str, Any], int]:
    """Parses the JSON object at `index`, and returns it and its end. The members `value` and `body` are returned as
    pairs, so that stored JSON reaches the codec unchanged: the value, which is only meaningful if it is a string or
    None, and its source text."""
    members: dict[str, Any] = {}
    index += 1
    while text[index := skip_separators(text, index)] != "}":
        name, index = _scan(text, index)
        start = skip_separators(text, index)
        if name in ("value", "body"):
            value, end = _scan_value(text, start)
            # Nodes add no whitespace, so that around the value is part of it.
            start, index = index + 1, _skip(_WHITESPACE, text, end)
            members[name] = value, text[start:index]
        else:
            members[name], index = _scan(text, start)
    return members, index + 1


def skip_separators(text: str, index: int) -> int:
    return _skip(_SEPARATORS, text, index)


def _skip(pattern: re.Pattern[str], text: str, index: int) -> int:
    match = pattern.match(text, index)
    return match.end() if match else index


def scanned_bytes(members: dict[str, Any], name: str = "value") -> bytes:
    """Returns the stored bytes of a value in the result of `scan_object`."""
    value, source = members[name]
    if "base64" in members:
        return b64decode(value)
    text: str = value if isinstance(value, str) and members.get("type") != JSON_TYPE else source
    return text.encode()

"""The extra specs of a volume type, as fields of the gateway's requests."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from isergate_cinder.client import GatewayError

SCOPE = "isergate:"


def _number(text: str) -> int:
    if not (text.isascii() and text.isdigit()):
        raise ValueError("use a whole number")
    return int(text)


def _boolean(text: str) -> bool:
    word = text.removeprefix("<is>").strip().lower()
    if word not in ("true", "false"):
        raise ValueError("use true or false")
    return word == "true"


# The gateway checks the names of levels and the ranges of numbers.
_FIELDS: dict[str, Callable[[str], Any]] = {
    "ack": str,
    "flush": str,
    "on_unmet": str,
    "recovery_point_seconds": _number,
    "encrypt": _boolean,
    "max_iops": _number,
    "max_bytes_per_second": _number,
}


def parse(extra_specs: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields of a volume creation. A misspelled key is an error, not a weaker policy."""
    fields: dict[str, Any] = {}
    for key, text in extra_specs.items():
        if not key.startswith(SCOPE):
            continue
        name = key.removeprefix(SCOPE)
        if name not in _FIELDS:
            raise GatewayError(f"unknown extra spec {key!r}: use {SCOPE} with one of {', '.join(_FIELDS)}")
        try:
            value = _FIELDS[name](text)
        except ValueError as error:
            raise GatewayError(f"invalid value {text!r} for the extra spec {key}: {error}") from error
        (fields.setdefault("limits", {}) if name.startswith("max_") else fields)[name] = value
    return fields

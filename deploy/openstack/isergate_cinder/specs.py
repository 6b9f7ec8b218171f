"""The extra specs of a volume type, as fields of the gateway's requests."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

from isergate_cinder.client import GatewayError

SCOPE = "isergate:"

# Cinder's QoS keys that the gateway can enforce, and the equivalent extra specs.
QOS_KEYS = {"total_iops_sec": SCOPE + "max_iops", "total_bytes_sec": SCOPE + "max_bytes_per_second"}

_LABEL = re.compile(r"(?!cinder\.)([A-Za-z0-9][A-Za-z0-9._/-]{0,127})=(.*)")


def _number(text: str) -> int:
    if not (text.isascii() and text.isdigit()):
        raise ValueError("use a whole number")
    return int(text)


def _boolean(text: str) -> bool:
    word = text.removeprefix("<is>").strip().lower()
    if word not in ("true", "false"):
        raise ValueError("use true or false")
    return word == "true"


def _labels(text: str) -> dict[str, str]:
    labels = {}
    for pair in text.split(","):
        match = _LABEL.fullmatch(pair.strip())
        if not match or not match[2].isprintable():
            raise ValueError("use KEY=VALUE, separated by commas, with keys that do not begin with 'cinder.'")
        labels[match[1]] = match[2]
    return labels


# The gateway checks the names of levels and the ranges of numbers.
_FIELDS: dict[str, Callable[[str], Any]] = {
    "ack": str,
    "flush": str,
    "on_unmet": str,
    "recovery_point_seconds": _number,
    "encrypt": _boolean,
    "max_iops": _number,
    "max_bytes_per_second": _number,
    "labels": _labels,
    "history_seconds": _number,
    "cache": str,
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
    if fields.get("cache") == "auto":
        del fields["cache"]  # the default, which needs no permission to pin
    return fields


def with_qos(extra_specs: Mapping[str, str], qos: Mapping[str, str]) -> dict[str, str]:
    """Return the extra specs with the limits of a QoS spec. Where both set one, the lower applies."""
    merged = dict(extra_specs)
    for qos_key, key in QOS_KEYS.items():
        if qos_key in qos:
            try:
                limits = [_number(qos[qos_key]), _number(merged.get(key, "0"))]
            except ValueError as error:
                raise GatewayError(f"invalid value for the QoS spec {qos_key} or the extra spec {key}: {error}") from error
            merged[key] = str(min(filter(None, limits), default=0))
    return merged


def changes(old: Mapping[str, Any], new: Mapping[str, Any], clustered: bool) -> dict[str, Any]:
    """Return the request that moves a volume between two results of `parse`, apart from its labels.

    A setting that only the old type has returns to its default. One that neither has stays.
    """
    old, new = ({**fields, **fields.get("limits", {})} for fields in (old, new))
    level = "quorum" if clustered else "local"
    defaults = {
        "ack": level,
        "flush": "object" if new.get("ack") == "object" else level,
        "on_unmet": "block",
        "recovery_point_seconds": 0,
        "max_iops": 0,
        "max_bytes_per_second": 0,
        "history_seconds": 0,
        "cache": "auto",
    }
    named = {*old, *new}
    if old.get("ack") == "object":
        named.add("flush")  # which was raised with it
    return {name: new.get(name, default) for name, default in defaults.items() if name in named}

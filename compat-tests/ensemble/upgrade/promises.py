"""Compares the interfaces of two releases, as "What stays stable" in the handbook's versions.md promises. Has no I/O.

An interface is a dictionary from a name, such as `json stat: stat.version`, to the set of its properties, such as
`{"number"}`. The set is empty if only the name is known.
"""

from collections.abc import Iterable, Mapping

from harness.types import Json

type Interface = dict[str, set[str]]

JSON_TYPES = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}


def breaks(old: Interface, new: Interface) -> dict[str, str]:
    """Says, by name, what the new interface has lost or changed. Additions are allowed."""
    found = {}
    for name, properties in old.items():
        if name not in new:
            found[name] = "is gone"
        elif properties and new[name] != properties:
            found[name] = f"was {sorted(properties)}, and is {sorted(new[name])}"
    return found


def objections(old: Interface, new: Interface, exceptions: Mapping[str, str], changelog: str) -> list[str]:
    """Lists the breaks without an exception, and the exceptions that are stale or not announced.

    `exceptions` maps a name to the words with which the changelog announces the break. An exception for a command also
    covers what belongs to that command.
    """
    covers = lambda exception, name: f"{name} ".startswith(f"{exception} ")
    broken = breaks(old, new)
    found = [f"{name} {how}" for name, how in broken.items() if not any(covers(each, name) for each in exceptions)]
    for exception, words in exceptions.items():
        if exception not in broken:
            found.append(f"the exception for {exception} is stale")
        if words not in changelog:
            found.append(f"the changelog does not say {words!r}")
    return found


def json_fields(documents: Iterable[Json]) -> Interface:
    """Returns the types of every field of these documents, by a path such as `.members[].id`.

    A field that is always null has no type, and neither have the elements of an array that is always empty.
    """
    fields = {}

    def visit(path: str, value: Json) -> None:
        types = fields.setdefault(path, set())
        if value is not None:
            types.add(JSON_TYPES[type(value)])
        if isinstance(value, dict):
            for key, child in value.items():
                visit(f"{path}.{key}", child)
        elif isinstance(value, list):
            for child in value or [None]:
                visit(f"{path}[]", child)

    for document in documents:
        visit("", document)
    return fields

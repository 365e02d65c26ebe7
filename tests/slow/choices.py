"""The type of an option that takes a comma-separated list of names."""

from argparse import ArgumentTypeError
from collections.abc import Callable, Collection


def names_of(known: Collection[str]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        names = text.split(",")
        if not set(names) <= set(known):
            raise ArgumentTypeError(f"choose from {','.join(known)}")
        return [name for name in known if name in names]

    return parse

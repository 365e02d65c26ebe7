"""Renders the types and generics of rustdoc's JSON (format 57) as Rust source that another crate can compile."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]

PRELUDE = set(
    "AsMut AsRef Box Clone Copy Default Eq Extend Fn FnMut FnOnce From FromIterator Future Into IntoIterator "
    "Iterator Option Ord PartialEq PartialOrd Result Send Sized String Sync TryFrom Unpin Vec".split()
)
# Rustdoc gives the path at which a foreign item is defined, which is often private. Most are exported as
# `std::<module>::<name>` or `<crate>::<name>`. For the others, this maps a prefix of the definition to the public
# module, or to None where the definition is public.
FOREIGN = {
    "clap_builder": "clap",
    "core::sync::atomic": "std::sync::atomic",
    "futures_channel": None,
    "glommio_ng::io": "glommio::io",
    "hyper::rt": "hyper::rt",
    "kafka_protocol": None,
    "prometheus_client": None,
    "serde_core": "serde",
    "std::sync::mpsc": None,
}


def has_unnameable(text: str) -> bool:
    """Whether rendered text has `_` in place of a type that is `pub` but has no public path."""
    return re.search(r"(?<![\w'])_\b", text) is not None


def foreign_path(parts: list[str]) -> str:
    name = parts[-1]
    for prefix, public in FOREIGN.items():
        if "::".join(parts).startswith(prefix + "::"):
            return f"{public}::{name}" if public else "::".join(parts)
    if parts[0] not in ("std", "core", "alloc"):
        return f"{parts[0]}::{name}"
    return name if name in PRELUDE and parts[1] not in ("io", "fmt", "thread") else f"std::{parts[1]}::{name}"


def angled(items: Iterable[str]) -> str:
    text = ", ".join(items)
    return f"<{text}>" if text else ""


@dataclass(frozen=True)
class Renderer:
    """Renders the items of one crate."""

    paths: Json
    """Rustdoc's table from an item's id to the path of its definition."""
    public: dict[str, str]
    """From the path of a definition to a public path, for all checked crates."""
    self_type: str = "Self"
    self_trait: str | None = None
    elided: str | None = None
    """The name that elided lifetimes get."""

    def path(self, path: Json) -> str:
        if str(path["id"]) not in self.paths:  # defined in a hidden module
            return "_"
        parts = self.paths[str(path["id"])]["path"]
        name = self.public.get("::".join(parts)) if parts[0].startswith("ringlog") else foreign_path(parts)
        return name + self.arguments(path.get("args")) if name else "_"

    def lifetime(self, name: str | None) -> str | None:
        return self.elided or name if name in (None, "'_") else name

    def own_elision(self) -> "Renderer":
        """For `fn(..)` and `Fn(..)`, whose elided lifetimes are their own."""
        return Renderer(self.paths, self.public, self.self_type, self.self_trait)

    def arguments(self, args: Json | None) -> str:
        match args:
            case None:
                return ""
            case {"parenthesized": {"inputs": inputs, "output": output}}:
                inner = self.own_elision()
                return f"({', '.join(map(inner.type, inputs))}){inner.returns(output)}"
            case {"angle_bracketed": {"args": positional, "constraints": constraints}}:
                return angled([*map(self.argument, positional), *map(self.constraint, constraints)])
        raise ValueError(f"unknown generic arguments: {args}")

    def argument(self, argument: Json) -> str:
        match argument:
            case {"lifetime": name}:
                return self.lifetime(name) or "'_"
            case {"type": inner} | {"const": {"type": inner}}:
                return self.type(inner)
            case {"const": {"expr": expression}}:
                return str(expression)
        raise ValueError(f"unknown generic argument: {argument}")

    def constraint(self, constraint: Json) -> str:
        binding = constraint["binding"]
        if "equality" in binding:
            return f"{constraint['name']} = {self.argument(binding['equality'])}"
        return f"{constraint['name']}: {self.bounds(binding['constraint'])}"

    def returns(self, output: Json | None) -> str:
        return f" -> {self.type(output)}" if output else ""

    def type(self, node: Json) -> str:
        match node:
            case {"resolved_path": path}:
                return self.path(path)
            case {"generic": name}:
                return self.self_type if name == "Self" else str(name)
            case {"primitive": name}:
                return "!" if name == "never" else str(name)
            case {"tuple": items}:
                return f"({', '.join(map(self.type, items))}{',' if len(items) == 1 else ''})"
            case {"slice": item}:
                return f"[{self.type(item)}]"
            case {"array": {"type": item, "len": length}}:
                return f"[{self.type(item)}; {length}]"
            case {"borrowed_ref": {"lifetime": name, "is_mutable": mutable, "type": target}}:
                lifetime, text = self.lifetime(name), self.type(target)
                text = f"({text})" if "dyn_trait" in target or "impl_trait" in target else text
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' if mutable else ''}{text}"
            case {"raw_pointer": {"is_mutable": mutable, "type": target}}:
                return f"*{'mut' if mutable else 'const'} {self.type(target)}"
            case {"impl_trait": bounds}:
                return f"impl {self.bounds(bounds)}"
            case {"dyn_trait": {"traits": traits, "lifetime": lifetime}}:
                names = [self.binder(one["generic_params"]) + self.path(one["trait"]) for one in traits]
                return "dyn " + " + ".join(names + ([self.lifetime(lifetime) or lifetime] if lifetime else []))
            case {"function_pointer": {"sig": signature, "generic_params": binder}}:
                inner = self.own_elision()
                inputs = ", ".join(inner.type(item) for _, item in signature["inputs"])
                return f"{self.binder(binder)}fn({inputs}){inner.returns(signature['output'])}"
            case {"qualified_path": {"name": name, "self_type": owner, "trait": trait}}:
                if trait and trait["path"]:
                    return f"<{self.type(owner)} as {self.path(trait)}>::{name}"
                if owner == {"generic": "Self"} and self.self_trait:
                    return f"<{self.self_type} as {self.self_trait}>::{name}"
                return f"{self.type(owner)}::{name}"
        raise ValueError(f"unknown type: {node}")

    def binder(self, parameters: list[Json]) -> str:
        return f"for{angled(one['name'] for one in parameters)} " if parameters else ""

    def bound(self, bound: Json) -> str:
        match bound:
            case {"trait_bound": {"trait": trait, "generic_params": binder, "modifier": modifier}}:
                return self.binder(binder) + ("?" if modifier == "maybe" else "") + self.path(trait)
            case {"outlives": name}:
                return self.lifetime(name) or "'_"
            case {"use": captured}:
                return f"use<{', '.join(self.lifetime(name) or '' for one in captured for name in one.values())}>"
        raise ValueError(f"unknown bound: {bound}")

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(map(self.bound, bounds))

    def parameter(self, parameter: Json) -> str:
        name, kind = parameter["name"], parameter["kind"]
        if "const" in kind:
            return f"const {name}: {self.type(kind['const']['type'])}"
        bounds = " + ".join(kind["lifetime"]["outlives"]) if "lifetime" in kind else self.bounds(kind["type"]["bounds"])
        return f"{name}: {bounds}" if bounds else str(name)

    def predicate(self, predicate: Json) -> str:
        match predicate:
            case {"bound_predicate": {"type": subject, "bounds": bounds, "generic_params": binder}}:
                return f"{self.binder(binder)}{self.type(subject)}: {self.bounds(bounds)}"
            case {"lifetime_predicate": {"lifetime": name, "outlives": others}}:
                return f"{name}: {' + '.join(others)}"
        raise ValueError(f"unknown predicate: {predicate}")

    def generics(self, scopes: list[Json], parameters: Iterable[str] = ()) -> tuple[str, str]:
        """The parameter list and the where clause of nested scopes as one, with more parameters given as text."""
        declared = [*parameters, *(self.parameter(one) for scope in scopes for one in named_parameters(scope))]
        declared.sort(key=lambda text: not text.startswith("'"))
        clauses = [self.predicate(one) for scope in scopes for one in scope["where_predicates"]]
        return angled(declared), f" where {', '.join(clauses)}" if clauses else ""


def named_parameters(generics: Json) -> list[Json]:
    """The parameters of a scope, without those that stand for `impl Trait` arguments."""
    return [one for one in generics["params"] if not one["kind"].get("type", {}).get("is_synthetic")]

"""Writes Rust code that uses every public item of some crates, from rustdoc's JSON of them.

    generate.py OUTPUT_DIRECTORY CRATE.json...

Each line of the output is one use, and stops compiling when that item changes incompatibly. `record` runs this.
"""

import json
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from render import Json, Renderer, angled, has_unnameable, named_parameters

FORMAT_VERSION = 57
# Their items are public only at the paths where another crate re-exports them.
INTERNAL = {"ringlog_api", "ringlog_cli", "ringlog_client", "ringlog_machine", "ringlog_platform", "ringlog_server",
            "ringlog_wire"}
# Traits that are unstable or internal to a library, and Drop, which no caller can depend on.
IGNORED_TRAITS = {"Drop", "Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


def kind_of(item: Json) -> str:
    return str(next(iter(item["inner"])))


def is_open(item: Json) -> bool:
    return "non_exhaustive" in item["attrs"]


def target_of(crates: dict[str, Json], crate: str, use: Json) -> tuple[str, Json | None]:
    """The crate and item that a re-export names. Of other crates, only the internal ones are searched."""
    summary = crates[crate]["paths"].get(str(use["id"]))
    if summary and (owner := summary["path"][0]) != crate and owner in INTERNAL:
        for number, other in crates[owner]["paths"].items():
            if (other["path"], other["kind"]) == (summary["path"], summary["kind"]):
                return owner, crates[owner]["index"].get(number)
    return crate, crates[crate]["index"].get(str(use["id"]))


def exported(crates: dict[str, Json], root: str) -> Iterator[tuple[str, str, Json | None]]:
    """Every public path with its crate and item, shortest first. The item is None where a dependency defines it."""
    modules = deque([(root, root, crates[root]["index"][str(crates[root]["root"])])])
    shadowing: set[str] = set()
    while modules:
        prefix, owner, module = modules.popleft()
        paths = []
        for member in module["inner"]["module"]["items"]:
            crate, item = owner, crates[owner]["index"][str(member)]
            name = item["name"]
            if use := item["inner"].get("use"):
                name, (crate, item) = use["name"], target_of(crates, owner, use)
                if use["is_glob"]:
                    modules.extendleft([(prefix, crate, item)] if item else [])
                    continue
            if (path := f"{prefix}::{name}") not in shadowing:
                paths.append(path)
                yield path, crate, item
                if item and kind_of(item) == "module":
                    modules.append((path, crate, item))
        shadowing.update(paths)


class Uses:
    """Generates the uses of one crate's items. Each is a declaration in which `@` stands for a unique name."""

    def __init__(self, crate: Json, public: dict[str, str]) -> None:
        self.index = crate["index"]
        self.render = Renderer(crate["paths"], public)

    def items(self, ids: list[int | None]) -> list[Json]:
        return [self.index[str(one)] for one in ids if str(one) in self.index]

    def of(self, path: str, item: Json) -> Iterator[str]:
        kind = kind_of(item)
        inner = item["inner"][kind]
        if kind == "function":
            yield self.call(self.render, path, inner, [])
        elif kind in ("constant", "static"):
            yield self.value(self.render, path, inner["type"], [])
        elif kind == "type_alias":
            yield self.alias(path, inner)
        elif kind == "trait":
            yield from self.trait(path, inner)
        elif kind in ("struct", "enum"):
            yield from self.shape(path, item, inner)
            yield from self.implementations([one["inner"]["impl"] for one in self.items(inner["impls"])])
        elif kind not in ("module", "macro"):
            raise ValueError(f"{path}: items of the kind {kind} are not supported")

    def applied(self, path: str, generics: Json) -> str:
        return path + angled(one["name"] for one in generics["params"])

    def alias(self, path: str, alias: Json) -> str:
        parameters, where = self.render.generics([alias["generics"]])
        name, target = self.applied(path, alias["generics"]), self.render.type(alias["type"])
        if has_unnameable(target):
            return f"fn @{parameters}(_: *const {name}){where} {{}}"
        return f"fn @{parameters}(v: *const {name}) -> *const {target}{where} {{ v }}"

    def value(self, render: Renderer, path: str, value_type: Json, scopes: list[Json]) -> str:
        parameters, where = render.generics(scopes)
        return f"fn @{parameters}(){where} {{ let _: *const {render.type(value_type)} = &{path}; }}"

    def call(self, render: Renderer, path: str, function: Json, scopes: list[Json], extra: str | None = None) -> str:
        """A function with the same signature that calls this one."""
        inputs, header = function["sig"]["inputs"], function["header"]
        receiver = inputs[0][1].get("borrowed_ref") if inputs and inputs[0][0] == "self" else None
        # The receiver becomes a plain argument, so the lifetime that it lends to the result needs a name.
        lends = receiver is not None and receiver["lifetime"] is None
        lender = replace(render, elided="'this" if lends else receiver["lifetime"]) if receiver else render
        added = (["'this"] if lends else []) + ([extra] if extra else [])
        parameters, where = render.generics([*scopes, function["generics"]], added)
        types = [(render if at else lender).type(item) for at, (_, item) in enumerate(inputs)]
        arguments = [f"a{at}: {text}" for at, text in enumerate(types)]
        declared = ", ".join(arguments)
        given = angled(one["name"] for one in named_parameters(function["generics"]) if "lifetime" not in one["kind"])
        body = f"{path}{'::' if given else ''}{given}({', '.join(f'a{at}' for at in range(len(inputs)))})"
        qualifier = "const " if header["is_const"] else "async " if header["is_async"] else ""
        body += ".await" if header["is_async"] else ""
        returns = lender.returns(function["sig"]["output"])
        if has_unnameable(declared + returns):
            # Unlike a function, a closure can leave types to inference.
            named = ", ".join(one for one in arguments if not has_unnameable(one))
            inferred = ", ".join(one for one in arguments if has_unnameable(one))
            if "impl " in inferred:
                return f"// {path} is not called: the bound of an argument has no public path."
            statement = f"let _{returns.replace(' ->', ':', 1)} = {body};"
            closure = f"{'async ' if header['is_async'] else ''}|{inferred}| {{ {statement} }}"
            return f"fn @{parameters}({named}){where} {{ let _ = {closure}; }}"
        return f"{qualifier}fn @{parameters}({declared}){returns}{where} {{ {body} }}"

    def pattern(self, render: Renderer, path: str, item: Json) -> tuple[str, str]:
        """A pattern that binds all public fields of a struct or variant, and statements that check their types."""
        kind = item["inner"][kind_of(item)]["kind"]
        if isinstance(kind, str):
            return (f"{path} {{ .. }}" if is_open(item) else path), ""
        named = kind.get("plain") or kind.get("struct")
        fields = self.items(named["fields"] if named else kind["tuple"])
        is_partial = is_open(item) or (named["has_stripped_fields"] if named else len(fields) < len(kind["tuple"]))
        types = [render.type(field["inner"]["struct_field"]) for field in fields]
        checks = "".join(f" let _: *const {text} = f{at};" for at, text in enumerate(types))
        if not named and not is_partial:
            return f"{path}({', '.join(f'f{at}' for at in range(len(fields)))})", checks
        bound = [f"{field['name']}: f{at}" for at, field in enumerate(fields)] + ([".."] if is_partial else [])
        return f"{path} {{ {', '.join(bound)} }}", checks

    def shape(self, path: str, item: Json, inner: Json) -> Iterator[str]:
        """Matches a struct or an enum, exhaustively wherever another crate can."""
        name = self.applied(path, inner["generics"])
        render = replace(self.render, self_type=name)
        parameters, where = render.generics([inner["generics"]])
        head = f"fn @{parameters}(v: &{name}){where}"
        if kind_of(item) == "struct":
            pattern, checks = self.pattern(render, path, item)
            yield f"{head} {{ let {pattern} = v;{checks} }}"
            return
        variants = self.items(inner["variants"])
        arms = ["{} => {{{} }}".format(*self.pattern(render, f"E::{one['name']}", one)) for one in variants]
        arms += ["_ => {}"] if is_open(item) or inner["has_stripped_variants"] else []
        yield f"{head} {{ use {path} as E; match v {{ {' '.join(arms)} }} }}"
        if variants and all(one["inner"]["variant"]["kind"] == "plain" for one in variants):
            number, equal = -1, []
            for one in variants:
                given = one["inner"]["variant"]["discriminant"]
                number = int(given["value"]) if given else number + 1
                equal.append(f"assert!(E::{one['name']} as i128 == {number});")
            yield f"const _: () = {{ use {path} as E; {' '.join(equal)} }};"

    def implementations(self, blocks: list[Json]) -> Iterator[str]:
        """Uses the members of inherent blocks, and requires the traits of the others, auto traits included."""
        traits: dict[tuple[str, str], list[str]] = {}
        for block in blocks:
            if block["blanket_impl"] or block["is_negative"]:
                continue
            if block["trait"] is None:
                yield from self.members(block)
            elif block["trait"]["path"].split("::")[-1] not in IGNORED_TRAITS:
                render = replace(self.render, elided="'this")
                render = replace(render, self_type=render.type(block["for"]))
                bound = self.trait_with_types(render, block)
                if has_unnameable(f"{render.self_type} {bound}"):
                    continue
                added = ["'this"] if "'this" in render.self_type + bound else []
                # Derived implementations of zerocopy have bounds on its internals, which hold for a concrete type.
                scopes = [block["generics"]] if block["generics"]["params"] else []
                parameters, where = render.generics(scopes, added)
                traits.setdefault((f"{parameters}(v: {render.self_type})", where), []).append(bound)
        for (head, where), bounds in traits.items():
            yield f"fn @{head} -> impl {' + '.join(sorted(bounds))}{where} {{ v }}"

    def trait_with_types(self, render: Renderer, block: Json) -> str:
        name = render.path(block["trait"])
        members = [one for one in self.items(block["items"]) if kind_of(one) == "assoc_type"]
        types = ", ".join(f"{one['name']} = {render.type(one['inner']['assoc_type']['type'])}" for one in members)
        if not types:
            return name
        return f"{name[:-1]}, {types}>" if name.endswith(">") else f"{name}<{types}>"

    def members(self, block: Json) -> Iterator[str]:
        render = replace(self.render, self_type=self.render.type(block["for"]))
        for member in self.items(block["items"]):
            path, inner = f"<{render.self_type}>::{member['name']}", member["inner"]
            if "function" in inner:
                yield self.call(render, path, inner["function"], [block["generics"]])
            else:
                yield self.value(render, path, inner["assoc_const"]["type"], [block["generics"]])

    def trait(self, path: str, trait: Json) -> Iterator[str]:
        """Calls every method, and implements the trait with only the required ones."""
        members = self.items(trait["items"])
        if trait["generics"]["params"] or any(kind_of(one) != "function" for one in members):
            raise ValueError(f"{path}: generic traits and associated items other than methods are not supported")
        required = []
        for member in members:
            function = member["inner"]["function"]
            render = replace(self.render, self_type="This")
            yield self.call(render, f"<This as {path}>::{member['name']}", function, [], f"This: {path}")
            if not function["has_body"]:
                parameters, where = self.render.generics([function["generics"]])
                inputs = [(name if name == "self" else "_", item) for name, item in function["sig"]["inputs"]]
                declared = ", ".join(f"{name}: {self.render.type(item)}" for name, item in inputs)
                returns = self.render.returns(function["sig"]["output"])
                required.append(f"fn {member['name']}{parameters}({declared}){returns}{where} {{ loop {{}} }} ")
        supertraits = f" where Self: {self.render.bounds(trait['bounds'])}" if trait["bounds"] else ""
        blocks = [one["inner"]["impl"] for one in self.items(trait["implementations"])]
        # A blanket implementation would overlap with this one.
        if not any("generic" in block["for"] for block in blocks):
            yield f"fn @() {{ struct Own<T>(T); impl<T> {path} for Own<T>{supertraits} {{ {''.join(required)}}} }}"
        if trait["is_dyn_compatible"]:
            yield f"fn @(_: &dyn {path}) {{}}"
        yield from self.implementations(blocks)


def main(output: Path, sources: list[Path]) -> None:
    crates = {source.stem: json.loads(source.read_text()) for source in sources}
    public: dict[str, str] = {}
    for name, crate in crates.items():
        if crate["format_version"] != FORMAT_VERSION:
            sys.exit(f"{name}: rustdoc wrote format {crate['format_version']}, not {FORMAT_VERSION}: use Rust 1.95")
    offered = [name for name in crates if name not in INTERNAL]
    for name in offered:
        for path, owner, item in exported(crates, name):
            if item and (definition := crates[owner]["paths"].get(str(item["id"]))):
                public.setdefault("::".join(definition["path"]), path)
    uses = {name: Uses(crate, public) for name, crate in crates.items()}
    for name in offered:
        seen = set()
        lines = ["// Generated by `record` from the released commit. Do not edit: an error here is a breaking change."]
        for path, owner, item in sorted(exported(crates, name), key=lambda found: found[0]):
            lines.append(f"use {path} as _;")
            if item and (owner, item["id"]) not in seen:
                seen.add((owner, item["id"]))
                lines += uses[owner].of(path, item)
        text = "".join(line.replace("@", f"use{number}") + "\n" for number, line in enumerate(lines, 1))
        (output / f"{name}.in").write_text(text)
        print(f"{name}: {len(lines) - 1} uses")


if __name__ == "__main__":
    main(Path(sys.argv[1]), [Path(one) for one in sys.argv[2:]])

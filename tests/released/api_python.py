"""Lists the public API of client/python for api.py. It parses the sources, so it needs neither redis-py nor Django."""

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

PROJECT = Path("client/python")
PACKAGE = PROJECT / "larder_cache"
Function = ast.FunctionDef | ast.AsyncFunctionDef


def resolve(file: Path, name: str) -> tuple[Path, ast.stmt] | None:
    """The statement that defines a name of a module, also through relative imports. None for other packages' names."""
    for node in ast.parse(file.read_text()).body:
        if isinstance(node, ast.ClassDef | Function) and node.name == name:
            return file, node
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == name:
            return file, node
        if isinstance(node, ast.ImportFrom) and node.level == 1:
            for alias in node.names:
                if (alias.asname or alias.name) == name:
                    return resolve(PACKAGE / f"{node.module or '__init__'}.py", alias.name)
    return None


def alternatives(annotation: ast.expr | None) -> list[str]:
    """The members of a union. Each has its own line, so that a parameter may accept more types later."""
    if isinstance(annotation, ast.BinOp):
        return alternatives(annotation.left) + alternatives(annotation.right)
    return [ast.unparse(annotation) if annotation else "Any"]


def parameter(name: str, annotation: ast.expr | None, default: ast.expr | None, position: int | None) -> Iterator[str]:
    for alternative in alternatives(annotation):
        yield f"{name} accepts {alternative}"
    if position is not None:
        yield f"{name} has position {position}"
    if default:
        yield f"{name} defaults to {ast.unparse(default)}"
    elif not name.startswith("*"):
        yield f"requires {name}"


def signature(function: Function) -> Iterator[str]:
    kind = "async def" if isinstance(function, ast.AsyncFunctionDef) else "def"
    decorators = [f"@{ast.unparse(decorator)}" for decorator in function.decorator_list]
    yield " ".join([*decorators, kind, "->", ast.unparse(function.returns) if function.returns else "Any"])
    args = function.args
    positional = [arg for arg in args.posonlyargs + args.args if arg.arg not in ("self", "cls")]
    defaults = [None] * (len(positional) - len(args.defaults)) + args.defaults
    for position, (arg, default) in enumerate(zip(positional, defaults, strict=True), 1):
        name = f"#{position}" if arg in args.posonlyargs else arg.arg
        yield from parameter(name, arg.annotation, default, position)
    for arg, default in zip(args.kwonlyargs, args.kw_defaults, strict=True):
        yield from parameter(arg.arg, arg.annotation, default, None)
    if args.vararg:
        yield from parameter("*args", args.vararg.annotation, None, len(positional) + 1)
    if args.kwarg:
        yield from parameter("**kwargs", args.kwarg.annotation, None, None)


def dataclass_constructor(definition: ast.ClassDef) -> Iterator[str]:
    yield "def -> None"
    is_positional = "kw_only=True" not in " ".join(map(ast.unparse, definition.decorator_list))
    annotated = [node for node in definition.body if isinstance(node, ast.AnnAssign)]
    fields = [node for node in annotated if not ast.unparse(node.annotation).startswith("ClassVar")]
    for position, field in enumerate(fields, 1):
        if ast.unparse(field.annotation) == "KW_ONLY":
            is_positional = False
        else:
            name = ast.unparse(field.target)
            yield from parameter(name, field.annotation, field.value, position if is_positional else None)


def members(file: Path, definition: ast.ClassDef) -> dict[str, list[str]]:
    """The facts about each member, including those inherited within the package. The class itself has the key ""."""
    facts = {"": ["class"]}
    for base in reversed(definition.bases):
        name = ast.unparse(base.value if isinstance(base, ast.Subscript) else base)
        if (found := resolve(file, name)) and isinstance(found[1], ast.ClassDef):
            inherited = members(found[0], found[1])
            if isinstance(base, ast.Subscript):
                for member, lines in inherited.items():
                    types = alternatives(base.slice)
                    inherited[member] = [re.sub(r"\bT\b", argument, line) for line in lines for argument in types]
            facts |= inherited | {"": facts[""] + inherited[""]}
        elif name != "Generic":
            facts[""].append(f"extends {name}")
    if any(ast.unparse(decorator).startswith("dataclass") for decorator in definition.decorator_list):
        facts[".__init__"] = list(dataclass_constructor(definition))
    for node in definition.body:
        if isinstance(node, ast.AnnAssign) and not ast.unparse(node.target).startswith("_"):
            facts[f".{ast.unparse(node.target)}"] = ["attribute"]
        elif isinstance(node, Function) and re.fullmatch(r"[^_].*|__(?!post_init).*__", node.name):
            facts[f".{node.name}"] = list(signature(node))
    if "extends Protocol" in facts[""]:
        # Applications implement a protocol, so any new member, parameter or argument type breaks them.
        facts[""] += [f"requires {member[1:]} {line}" for member, lines in facts.items() if member for line in lines]
    return facts


def exports(file: Path) -> Iterator[str]:
    module = PACKAGE.name if file.stem == "__init__" else f"{PACKAGE.name}.{file.stem}"
    listed = resolve(file, "__all__")
    names = ast.literal_eval(listed[1].value) if listed and isinstance(listed[1], ast.Assign) else []
    for name in names:
        match resolve(file, name):
            case (source, ast.ClassDef() as definition):
                for member, lines in members(source, definition).items():
                    yield from (f"{module}.{name}{member}: {line}" for line in lines)
            case (_, ast.FunctionDef() | ast.AsyncFunctionDef() as function):
                yield from (f"{module}.{name}: {line}" for line in signature(function))
            case (_, _):
                yield f"{module}.{name}: value"


def python_api() -> set[str]:
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]
    lines = [f"package: name {project['name']}", f"package: runs on Python {project['requires-python']}"]
    lines += [f"package: extra {extra}" for extra in project.get("optional-dependencies", {})]
    if (PACKAGE / "py.typed").exists():
        lines.append("package: py.typed")
    for file in [PACKAGE / "__init__.py", *PACKAGE.glob("[!_]*.py")]:
        lines += exports(file)
    return {f"python {line}" for line in lines}

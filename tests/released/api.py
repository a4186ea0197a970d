#!/usr/bin/env python3
"""Checks that the Rust libraries and the adapters still have a recorded public API. Run it in the root of a checkout.

    tests/released/api.py RECORD...    fails if a line of a record no longer holds
    tests/released/api.py              prints the record of this checkout

With --adapters as the first argument, it covers only the Python and Node packages, and needs no Rust compiler.

For Rust, a record has a line for each declaration, method and trait implementation in rustdoc's pages. Unlike rustdoc's JSON,
these need no nightly compiler and include what is re-exported from other crates, so an item may move between crates.

For the adapters, each line states one fact about an item, such as a parameter's position, type or default. An addition
therefore changes no line. Lines of the form `ITEM: requires X` work in reverse: a recorded item may lose one, but not gain one.
"""

import html
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True

from api_python import python_api

ADAPTERS = ("python ", "node ")
LIBRARIES = ["larder", "larder_client"]
SIGNATURE = re.compile(
    r'<(pre) class="rust item-decl">(.*?)</pre>|<(h[34]) class="code-header">(.*?)</h[34]>', re.DOTALL
)
UNSTABLE_TRAIT = re.compile(r"\b(Freeze|UnsafeUnpin|StructuralPartialEq) for ")
# rustdoc lists no implementations for other types on the page of a dependency's type. `released_bytes.rs` of the node's
# tests has the compiler check these.
UNLISTED = re.compile(
    r"larder_client::resp::Bytes: impl (From|PartialEq|PartialOrd)<Bytes> for (&?\[u8\]|&?str|String|Vec<u8>)"
)


def document(folder):
    """Documents the libraries that the tests were built with, which saves compiling them again."""
    build = ["cargo", "test", "--workspace", "--locked", "--no-run", "--quiet", "--message-format=json"]
    flags = ["--edition=2024", "--cap-lints=allow", "--out-dir", folder]
    for message in map(json.loads, subprocess.check_output(build).splitlines()):
        for file in map(Path, message.get("filenames", [])):
            if file.suffix in (".rmeta", ".so"):
                flags += ["-L", f"dependency={file.parent}"]
            if file.suffix == ".rmeta" and (name := message["target"]["name"]) in LIBRARIES:
                flags += ["--extern", f"{name}={file}"]
    (folder / "api.rs").write_text("".join(f"#[doc(inline)] pub use {name};" for name in LIBRARIES))
    subprocess.run(["rustdoc", folder / "api.rs", *flags], check=True)
    return folder / "api"


def plain(markup):
    markup = re.sub(r"<summary.*?</summary>|ⓘ|// (Required|Provided) .*", "", markup).replace("<div", " <div")
    text = " ".join(html.unescape(re.sub(r"<[^>]*>", "", markup.replace("</div>", " "))).split())
    text = text.replace("( ", "(").replace(", )", ")").rstrip(",")
    # Callers do not depend on the names of parameters.
    return re.sub(r"(\(|, )[a-z_][a-z_0-9]*: ", r"\1", text) if "fn " in text else text


def declaration(text):
    """A declaration is one line if an addition breaks programs: a variant, a public field, or a required method."""
    if "#[non_exhaustive] pub" in text or "/* private fields */ }" in text:
        return text.split(" {")[0]
    return re.sub(r" (async )?fn [^;{]*\{ \.\.\. \}", "", text)


def lines_of(page):
    page = page.split('id="blanket-implementations"')[0]
    yield from map(plain, re.findall(r'id="structfield\.[^>]*>.*?<code>(.*?)</code>', page))
    block = ""
    for is_declaration, declared, level, header in SIGNATURE.findall(page):
        text = plain(declared or header)
        if is_declaration:
            yield declaration(text)
        elif level == "h3":
            block = text
            if not UNSTABLE_TRAIT.search(text) and not re.search(r" !\w+ for ", text):
                yield text
        elif " for " not in block or text.startswith("type "):
            # The methods of a trait's implementation follow from the trait. Bounds of a block apply to its methods.
            yield f"{block} {{ {text} }}" if "<" in block else text


def rust_api():
    with tempfile.TemporaryDirectory() as folder:
        root = document(Path(folder))
        return {
            f"{'::'.join(page.parent.relative_to(root).parts)}::{page.name.split('.')[1]}: {line}"
            for page in root.rglob("*.*.html")
            # rustdoc inlines this module although it is hidden. `program-c93947d` checks what programs use of it.
            if not page.is_relative_to(root / "larder/config")
            for line in lines_of(page.read_text())
        }


def node_api() -> set[str]:
    return set(subprocess.check_output(["node", Path(__file__).with_name("api_node.cjs")], text=True).splitlines())


def incompatibilities(recorded: list[str], api: set[str]) -> list[str]:
    items = {line.split(": ")[0] for line in recorded}
    # Versions of rustdoc differ in the order of these.
    recorded = [line.replace("Sync + Send>", "Send + Sync>") for line in recorded if not UNLISTED.fullmatch(line)]
    api = {line.replace("Sync + Send>", "Send + Sync>") for line in api}
    missing = [line for line in recorded if line not in api and ": requires " not in line]
    added = [line for line in sorted(api - set(recorded)) if ": requires " in line and line.split(": ")[0] in items]
    return [f"- {line}" for line in missing] + [f"+ {line}" for line in added]


def main() -> None:
    only_adapters = sys.argv[1:2] == ["--adapters"]
    records = sys.argv[2:] if only_adapters else sys.argv[1:]
    api = python_api() | node_api()
    if not only_adapters:
        api |= rust_api()
    if not records:
        print(*sorted(api), sep="\n")
    for record in records:
        recorded = Path(record).read_text().splitlines()
        if only_adapters:
            recorded = [line for line in recorded if line.startswith(ADAPTERS)]
        if broken := incompatibilities(recorded, api):
            advice = "restore what is missing (-), and make what is new (+) optional"
            sys.exit("\n".join([*broken, f"error: {record} no longer holds; {advice}"]))
        print(f"{record}: all {len(recorded)} lines hold")


if __name__ == "__main__":
    main()

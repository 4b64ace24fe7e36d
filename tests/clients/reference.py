"""Writes the references of the libraries that are installed in APPLICATION: `reference.py APPLICATION OUTPUT`."""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from textwrap import dedent, indent

# A longer signature gets a line for each parameter.
LINE_WIDTH = 100


def head(language: str) -> str:
    guide = f"[The {language} library](../applications/{language.lower()}.md)"
    return (
        f"# {language} API\n\n<!-- `tests/clients/run --write` generates this page from the library. -->\n\n"
        f"This page lists the classes and methods of the package `raftkv`. {guide} introduces them with examples."
    )


def wrapped(signature: str) -> str:
    if len(signature) <= LINE_WIDTH:
        return signature
    start, _, rest = signature.partition("(")
    parameters, depth = [""], 0
    for at, character in enumerate(rest):
        if depth == 0 and character == ")":
            return f"{start}(\n" + "".join(f"    {parameter.strip()},\n" for parameter in parameters) + rest[at:]
        depth += (character in "([{<") - (character in ")]}>")
        if depth == 0 and character == ",":
            parameters.append("")
        else:
            parameters[-1] += character
    raise ValueError(f"the parameters do not end: {signature}")


def method_section(title: str, language: str, forms: list[str], text: str) -> str:
    """The heading gives the method an anchor. Overloads are several forms."""
    return "\n".join([f"### `{title}`", f"```{language}", *forms, "```", text]).rstrip()


def is_public(name: str) -> bool:
    return not name.startswith("_")


def signature(owner: str, method: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
    arguments = re.sub(r"^self(, )?", "", ast.unparse(method.args)).replace("=", " = ")
    result = ast.unparse(method.returns or ast.Constant(None)).strip("'")
    decorators = [ast.unparse(decorator) for decorator in method.decorator_list]
    item = re.sub(r"^(?:AsyncGenerator|AsyncBlock|runtime.Opening)\[(.*?)(, None)?\]$", r"\1", result)
    if "property" in decorators:
        return f"{method.name}: {result}"
    if method.name == "__init__":
        return f"{owner}({arguments})"
    if "Opening" in result:
        return f"await {method.name}({arguments}) -> {item}"
    if "AsyncBlock" in result:
        return f"async with {method.name}({arguments}) as {item}"
    if item != result:
        return f"async for {item} in {method.name}({arguments})"
    prefix = "await " * isinstance(method, ast.AsyncFunctionDef) + "static " * ("staticmethod" in decorators)
    return f"{prefix}{method.name}({arguments}) -> {result}"


def members(definition: ast.ClassDef) -> Iterator[tuple[str, str, str]]:
    """Yields the name, the signature and the documentation of each public method and field."""
    for member, following in zip(definition.body, [*definition.body[1:], None], strict=True):
        match member, following:
            case (ast.FunctionDef(name) | ast.AsyncFunctionDef(name)) as method, _:
                if is_public(name) or (name == "__init__" and definition.name in ("AsyncClient", "Node")):
                    yield name, signature(definition.name, method), ast.get_docstring(method) or ""
            case ast.AnnAssign(ast.Name(name)), ast.Expr(ast.Constant(str(text))) if is_public(name):
                yield name, ast.unparse(member), text
            case ast.AnnAssign(ast.Name(name)), _ if is_public(name):
                yield name, ast.unparse(member), ""


def python(package: Path) -> Iterator[str]:
    yield f"""{head("Python")}

`Client`, `Watch`, `Mirror`, `Registration`, `Lease` and `Lock` are the blocking forms of the classes whose
names begin with `Async`. They have the same members, without `async` and `await`.
`Data` is `str | bytes`, `Selection` is `Key | Prefix | Range`, `Keys` is `Data | Selection`, and `File` is a path."""
    files = [file for file in package.rglob("*.py") if file.parent.name != "_blocking"]
    nodes = [node for file in files for node in ast.parse(file.read_text()).body]
    classes = {node.name: node for node in nodes if isinstance(node, ast.ClassDef)}
    names = re.findall(r'"(\w+)",', (package / "__init__.py").read_text())
    for definition in (classes[name] for name in [*names, "Node"] if name in classes):
        shown = [base for base in map(ast.unparse, definition.bases) if base in names or base not in classes]
        bases = "".join(f" It extends `{base}`." for base in shown)
        title = "testing.Node" if definition.name == "Node" else definition.name
        yield f"## {title}\n{ast.get_docstring(definition)}{bases}"
        fields, methods = [], []
        for name, form, text in members(definition):
            if form.startswith(f"{name}: "):
                fields.append(f"- `{form}`" + (f"\n\n{indent(text, '  ')}" if text else ""))
            else:
                methods.append(method_section(f"{definition.name}.{name}", "python", [wrapped(form)], text))
        if fields:
            yield "\n".join(fields)
        yield from methods


def comment_text(comment: str) -> str:
    return dedent(re.sub(r"^ *(/\*\*|\*/|\*)| \*/$", "", comment, flags=re.M)).strip()


def typescript_sections(title: str, code: str) -> Iterator[str]:
    """Yields the declarations without their methods and functions, and then a section for each of those."""
    comment = r"(?P<comment>^ */\*\*(?:(?!\*/).)*\*/\n)?"
    # The compiler spreads the type of an object over several lines. Only the last one ends at the first margin.
    start = r"^(?P<margin> *)(?P<form>(?:static |function )?(?P<name>\w+|\[Symbol\.\w+\])(?:<[^\n(]*>)?\("
    method = re.compile(comment + start + r"(?:[^\n]*;$|.*?^(?P=margin)\}[^\n]*;$))\n", re.M | re.S)
    forms: dict[str, list[str]] = {}
    texts: dict[str, str] = {}
    for match in method.finditer(code):
        name, text = match["name"], comment_text(match["comment"] or "")
        if match["margin"]:
            owner = re.findall(r"^(?:class|interface) (\w+)", code[: match.start()], re.M)[-1]
            name = owner + name if name.startswith("[") else f"{owner}.{name}"
        # The text of the first form describes the method. A further form keeps its comment.
        if texts.setdefault(name, text) != text and text:
            forms[name].append(dedent(match["comment"]).rstrip())
        forms.setdefault(name, []).append(wrapped(" ".join(match["form"].split()).replace("; }", " }")))
    rest = method.sub("", code).replace(" {\n}", " {}").strip()
    yield f"## {title}\n```ts\n{rest}\n```"
    yield from (method_section(name, "ts", forms[name], texts[name]) for name in forms)


def typescript(package: Path) -> Iterator[str]:
    yield head("TypeScript")
    # A declaration begins and ends at the left margin, and has its comment before it.
    declaration = (
        r"^(?:/\*\*(?:(?!\*/).)*\*/\n)?export (?:declare )?(?:class|interface|type) (\w+)[^\n]*?(?:;$|\{$.*?^\};?$)"
    )
    for names, module in re.findall(
        r"^export (?:type )?\{(.*?)\} from '\./(\w+)", (package / "index.d.ts").read_text(), re.M
    ):
        found = re.finditer(declaration, (package / f"{module}.d.ts").read_text(), re.M | re.S)
        texts = {
            match[1]: re.sub(r"^ *(#private;|private .*)\n|^export (declare )?", "", match[0], flags=re.M)
            for match in found
        }
        for name in re.findall(r"\b[A-Z]\w+", names):
            yield from typescript_sections(name, texts[name])
    testing = re.sub(
        r"^(///|import |export \{\}).*\n|^ *(#private;|private .*)\n|^export (declare )?",
        "",
        (package / "testing.d.ts").read_text(),
        flags=re.M,
    )
    yield from typescript_sections("raftkv/testing", testing)


if __name__ == "__main__":
    application, output = map(Path, sys.argv[1:])
    (output / "python.md").write_text("\n\n".join(python(application / "python/raftkv")) + "\n")
    (output / "typescript.md").write_text("\n\n".join(typescript(application / "node_modules/raftkv/dist")) + "\n")

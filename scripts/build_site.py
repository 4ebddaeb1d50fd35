"""Prepares the sources of the documentation site for Zensical. Run it with `make site`.

The pages are written for a forge, where they can link to any file of the repository. A site has only its own pages, so
this copies docs/ and whatever it links to, makes a page of each linked source file, and adjusts the links.
"""

import json
import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"
PICTURES = {".png", ".svg"}
LANGUAGES = {".py": "python", ".yml": "yaml", ".json": "json", ".service": "ini", ".timer": "ini", ".env": "sh"}
_ELEMENT = re.compile(
    r"^ *(`{3,})(?s:.*?)^ *\1$"  # a code block, which stays as it is
    r"|(?<=]\()(?P<path>[^)\s#:]+)(?=[)#])"
    r"|^(?P<indent> {2,3})(?=- |\d+\. )",
    re.MULTILINE,
)
_NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"


def site_path(source: Path) -> Path:
    """Return where a file or directory of the repository goes, relative to the site's root."""
    path = source.relative_to(DOCS) if source.is_relative_to(DOCS) else "source" / source.relative_to(ROOT)
    if source.suffix in {".md", *PICTURES}:
        return path
    return path.with_name(f"{path.name.lstrip('.')}.md")


def read_page(source: Path) -> str:
    """Return the Markdown that shows a document, a source file or a directory."""
    name = source.relative_to(ROOT)
    if source.is_dir():
        files = "".join(f"- `{path.name}`\n" for path in sorted(source.glob("[!._]*")))
        return f"{_NOT_SEARCHED}# `{name}/`\n\nThis directory of the source contains:\n\n{files}"
    text = source.read_text("utf-8")
    if source.suffix != ".md":
        page = f"# `{name}`\n\n````{LANGUAGES.get(source.suffix, 'text')}\n{text.rstrip()}\n````\n"
        return page if source.is_relative_to(ROOT / "examples") else _NOT_SEARCHED + page
    if "```mermaid" in text:
        sys.exit(f"{name}: a Mermaid diagram needs a script from another site; draw it as text")
    return text


def copy_pages(output: Path) -> None:
    """Write the pages in docs/, and everything that they link to, directly or not."""
    sources = sorted(DOCS.rglob("*.md"))

    def adjust(match: re.Match[str]) -> str:
        if match["indent"]:
            return "    "  # unlike a forge, Python-Markdown needs four spaces for a nested list
        if not match["path"]:
            return match[0]
        target = (source.parent / match["path"]).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            sys.exit(f"{source.relative_to(ROOT)}: broken link to {match['path']}")
        if target not in sources:
            sources.append(target)
        return os.path.relpath(site_path(target), site_path(source).parent)

    for source in sources:
        (path := output / site_path(source)).parent.mkdir(parents=True, exist_ok=True)
        if source.suffix in PICTURES:
            shutil.copy(source, path)
        else:
            path.write_text(_ELEMENT.sub(adjust, read_page(source)), "utf-8")


def navigation() -> str:
    """Return the site's navigation in TOML: the index page's headings and links, in order."""
    listed = {INDEX}

    def entry(title: str, value: str) -> str:
        return f"{{ {json.dumps(title)} = {value} }}"

    def entries(text: str, level: int) -> list[str]:
        own, *sections = re.split(rf"^{'#' * level} ", text, flags=re.MULTILINE)
        result = []
        for title, link in re.findall(r"(?<!!)\[([^]]+)]\(([^)#:]+)\)", own):
            if (page := (DOCS / link).resolve()) not in listed:
                listed.add(page)
                result.append(entry(title[0].upper() + title[1:], json.dumps(str(site_path(page)))))
        for title, _, body in (section.partition("\n") for section in sections):
            result.append(entry(title, f"[{', '.join(entries(body, level + 1))}]"))
        return result

    introduction, separator, rest = INDEX.read_text("utf-8").partition("\n## ")
    start = [entry("Welcome", '"README.md"'), *entries(introduction, 2)]
    tabs = [entry("Get started", f"[{', '.join(start)}]"), *entries(separator + rest, 2)]
    if missing := [page for page in DOCS.rglob("*.md") if page not in listed]:
        sys.exit(f"add a link to {missing[0].relative_to(DOCS)} to docs/README.md, which is the site's navigation")
    return f"[{', '.join(tabs)}]"


def main(output: Path) -> None:
    """Write Zensical's configuration and pages to a directory."""
    shutil.rmtree(pages := output / "pages", ignore_errors=True)
    copy_pages(pages)
    (pages / "site").mkdir()
    for asset in (DOCS / "site/style.css", ROOT / "src/unibus/apps/ui/static/logo.svg"):
        shutil.copy(asset, pages / "site")
    settings = (DOCS / "site/zensical.toml").read_text("utf-8")
    (output / "zensical.toml").write_text(settings.replace("[project]", f"[project]\nnav = {navigation()}"), "utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))

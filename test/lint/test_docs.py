# SPDX-License-Identifier: Apache-2.0
"""Checks that the links, paths, functions and metrics that the docs and the sources name exist."""
import re

import pytest

from harness import guides, metric_names
from lint import tree

FOLDERS = "lib|app|docs|test|tools|drivers-config|proto"
# The pages whose function names are checked. Other pages also name functions of DPDK, libc and the RFCs.
FUNCTION_PAGES = ("docs/internals/life-of-a-message.md", "docs/how-to/embedding.md", "CONTRIBUTING.md")
# A page's name or path, with an optional anchor. A name that a program puts together from parts does not match.
PAGE_NAME = re.compile(r"(?<![\w./*}%$-])([\w./-]*\w\.md)\b(?:#([\w-]+))?")
# Reports that tools and tests write, and a placeholder in a help text.
NOT_PAGES = {"check-long.md", "nic-report.md", "report.md", "0.md", "PAGE.md"}
MANUAL_WORDS_MAX = 80_000


def functions():
    """Returns the names of the functions that lib/ and app/ define or declare."""
    found = set()
    for path in tree.files("*.c", "*.h", under=["lib", "app"]):
        text = path.read_text()
        found |= {f for f, _, _ in tree.functions(text)}
        if path.suffix == ".h":
            found |= set(re.findall(r"\b(rp_\w+)\s*\(", tree.without_comments(text)))
    return found


def anchors(path):
    """Returns the anchors that a Markdown renderer gives to the headings of a page."""
    return {re.sub(r"[^\w -]", "", h.lower()).replace(" ", "-")
            for h in re.findall(r"^#+ (.*)$", path.read_text(), re.M)}


def page_faults(path, defined, metrics):
    """Yields the line number and the description of each fault."""
    in_code = False
    for number, line in enumerate(path.read_text().splitlines(), 1):
        in_code ^= line.lstrip().startswith("```")
        for target, anchor in re.findall(r"\]\(([^)#\s]*)#?([^)\s]*)\)", "" if in_code else line):
            if "://" in target:
                continue
            page = path.parent / target if target else path
            if not page.exists():
                yield number, f"the link target {target} does not exist"
            elif anchor and page.is_file() and anchor not in anchors(page):
                yield number, f"{page.name} has no heading for #{anchor}"
        for target in re.findall(rf"`((?:{FOLDERS})/[\w./-]*)`", line):
            if not (tree.ROOT / target).exists():
                yield number, f"{target} does not exist"
        if tree.name(path) in FUNCTION_PAGES:
            for function in set(re.findall(r"`([a-z]\w+)\(\)`", line)) - defined - {"dlopen"}:
                yield number, f"there is no function {function}()"
        # The changelog also names metrics that were renamed.
        if path.name != "CHANGELOG.md":
            for name, wildcard in re.findall(r"`(ringpost_\w+)(\*?)", line):
                is_prefix = wildcard or name.endswith("_")
                known = any(m.startswith(name) for m in metrics) if is_prefix else name.removesuffix("_total") in metrics
                # A member of the NATS listener's INFO and the Python SDK's pytest fixture have the metrics' prefix too.
                if not known and name not in ("ringpost_leader", "ringpost_node"):
                    yield number, f"there is no metric {name}"


def comment_faults(path):
    """Checks the pages and source files that the comments of a C, protobuf or table file cite."""
    text = path.read_text()
    for comment in re.finditer(r'"(?:\\.|[^"\\\n])*"|(/\*.*?\*/|//[^\n]*)', text, re.S):
        cited = re.findall(rf"(?<![\w/.-])((?:{FOLDERS})/[\w./-]*\.(?:md|[ch]|def|py|json|proto))\b", comment[1] or "")
        for target in cited:
            if not (tree.ROOT / target).exists():
                yield text.count("\n", 0, comment.start()) + 1, f"the comment cites {target}, which does not exist"


def pages_called(name, pages):
    """Returns the pages that a source file can mean. A relative link or a partial path must match the end of a path."""
    name = re.sub(r"^.*/doc/ringpost[\w-]*/|^.*/(?=docs/)|^[./]+", "", name)
    return [page for page in pages if page.as_posix().endswith(f"/{name}")]


def named_page_faults(text, pages):
    """Checks the pages and anchors that a source file names, in any language and in any place."""
    for number, line in enumerate(text.splitlines(), 1):
        if ".md" not in line:
            continue
        # An escape in a string, and a shell variable for a folder, are no part of the name.
        line = re.sub(r"\\[nt]|\$\w+/|\}/", " ", line)
        for name, anchor in PAGE_NAME.findall(line):
            if name.rpartition("/")[2] in NOT_PAGES:
                continue
            candidates = pages_called(name, pages)
            if not candidates:
                yield number, f"there is no page {name}"
            elif anchor and not any(anchor in anchors(page) for page in candidates):
                yield number, f"{name} has no heading for #{anchor}"


def test_pages():
    defined = functions()
    front_door = re.findall(r"\bringpost_\w+", (tree.ROOT / "docs/reference/http.md").read_text())
    metrics = metric_names.every() | {name.removesuffix("_total") for name in front_door}
    faults = [f"{tree.name(path)}:{number}: {fault}" for path in tree.pages()
              for number, fault in page_faults(path, defined, metrics)]
    assert not faults, "\n".join(faults)
    assert tree.pages()


def words(text):
    """Counts the words of a page. The bars and the rulers of a table are no words."""
    return sum(not re.fullmatch(r"\|[-|]*", word) for word in text.split())


def test_the_manual_stays_short():
    """The manual is the README and the pages in docs/, without the generated reference."""
    texts = [path.read_text() for path in (tree.ROOT / "README.md", *tree.files("*.md", under=["docs"]))
             if not {"node_modules", "venv"} & set(path.relative_to(tree.ROOT).parts)]
    total = sum(words(text) for text in texts if "\n<!-- Generated from " not in text)
    assert 0 < total <= MANUAL_WORDS_MAX, "remove what is repeated or needless, and do not pack the sentences"


def test_a_table_has_only_the_words_of_its_cells():
    assert words("| a | b c |\n|---|---|\n| | d |\n") == 4


def test_the_first_pages_show_real_output():
    pages = [tree.ROOT / "README.md", *tree.files("*.md", under=["docs/paths"])]
    faults = [f"{tree.name(path)}: {command}" for path in pages for command, expected in guides.steps(path.read_text())
              if "..." in expected.text and not expected.varies]
    assert not faults, "\n".join(["show the output of a real run, as test/harness/guides.py describes:", *faults])


def test_the_figures_of_the_readme_are_on_the_page_of_results():
    """A figure is any number of the first screen but Debian's versions, and a later one with a unit of speed or time."""
    number = r"\d[\d,]*(?:\.\d+)?"
    readme = re.sub(r"```.*?```|\]\(.*?\)|Debian \d+ or \d+", "", (tree.ROOT / "README.md").read_text(), flags=re.S)
    first_screen, _, rest = readme.partition("\n## ")
    figures = re.findall(rf"\b{number}", first_screen) + re.findall(rf"({number}) (?:[µm]s|.bit/s|times|\w+ a second)\b", rest)
    cells = re.findall(r"^\|.*?\|(.*)", (tree.ROOT / "docs/results.md").read_text(), re.M)
    assert 1 <= len(figures) <= 5
    assert set(figures) <= set(re.findall(number, " ".join(cells)))


def test_no_password_is_an_argument_of_kubectl_exec():
    """The API server writes the arguments into its audit log."""
    pages = [*tree.files("*.md"), tree.ROOT / "tools/packaging/helm/ringpost/templates/NOTES.txt"]
    faults = [f"{tree.name(path)}: {line}" for path in pages for line in path.read_text().splitlines()
              if re.search(r"kubectl .*exec .*(--user[ =]\S+:|--password|PASSWORD=(?!\$\(cat ))", line)]
    assert not faults, "\n".join(faults)


def test_diagnostic_metrics_are_marked():
    """A reader does not find a metric at /metrics unless the metric is stable."""
    stable = set(re.findall(r"`(ringpost_\w+?)(?:_total)?`", (tree.ROOT / "docs/reference/metrics.md").read_text()))
    diagnostic = metric_names.every() - stable
    faults = []
    for path in tree.files("*.md", under=["docs"]):
        text = path.read_text()
        names = {name.removesuffix("_total") for name in re.findall(r"`(ringpost_\w+)", text)} & diagnostic
        if names and not re.search(r"/metrics\?all|ringpostctl stats", text):
            faults.append(f"{tree.name(path)} names {sorted(names)} without /metrics?all or ringpostctl stats")
    assert not faults, "\n".join(faults)


def test_policies_explain_every_field():
    fields = re.findall(r"^RP_(?:QUEUE_)?FIELD\((\w+),", (tree.ROOT / "lib/catalog/fields.def").read_text(), re.M)
    page = (tree.ROOT / "docs/reference/definitions.md").read_text()
    assert fields
    assert not [field for field in fields if not re.search(rf"`{field}[`=]", page)]


def test_origins_name_existing_tests():
    cited = re.findall(r"`([\w/]+\.py)(?:::(\w+))?`", (tree.ROOT / "test/rules/origins.md").read_text())
    for path, function in cited:
        assert f"def {function or 'test_'}" in (tree.ROOT / "test" / path).read_text(), f"{path} has no {function}"
    assert cited


def test_comments():
    # The etcd protocol files in proto/ cite paths of their own repository.
    paths = tree.files("*.c", "*.h", "*.def", "*.proto", under=["lib", "app", "test", "tools", "proto/ringpost"])
    faults = [f"{tree.name(path)}:{number}: {fault}" for path in paths for number, fault in comment_faults(path)]
    assert not faults, "\n".join(faults)
    assert paths


def test_pages_that_the_sources_name():
    """Covers error messages, help texts, scripts, alerts, the chart, the SDKs and the tests."""
    pages = [*tree.pages(), *tree.files("*.md", under=["app", "tools"])]
    sources = [path for path in tree.files("*", under=["lib", "app", "tools", "test"])
               if not {"node_modules", "corpus", ".pytest_cache"} & set(path.relative_to(tree.ROOT).parts)]
    faults = [f"{tree.name(path)}:{number}: {fault}" for path in sources
              for number, fault in named_page_faults(path.read_text(errors="replace"), pages)]
    assert not faults, "\n".join(faults)
    assert sources


@pytest.mark.parametrize("form", ['"see docs/%s."', '"see\\ndocs/%s"', "$root/docs/%s", "${root}/docs/%s", "[a](../%s)",
                                  "file:///usr/share/doc/ringpost/%s", "https://example.com/blob/main/docs/%s"])
def test_a_wrong_page_or_anchor_is_found(form):
    pages = [tree.ROOT / "docs/reference/limits.md"]
    text = form % "reference/limits.md#quotas"
    assert not list(named_page_faults(text, pages))
    for part in ("reference", "limits", "quotas"):
        assert list(named_page_faults(text.replace(part, "wrong"), pages))

"""The examples of the manual, by default of docs/kubernetes.md."""

import re

from node import ROOT


def examples(heading, language="sh", page="kubernetes"):
    """The code blocks of this language between a heading and the next one."""
    _, *parts = re.split(r"^##+ (.*)\n", (ROOT / f"docs/{page}.md").read_text(), flags=re.MULTILINE)
    section = dict(zip(parts[::2], parts[1::2]))[heading]
    return re.findall(rf"^```{language}\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)


def example(heading, language="sh"):
    """The only such block."""
    block, = examples(heading, language)
    return block


def edited(text, old, new):
    """An example with a detail changed, which must be there."""
    assert old in text, f"{old} is not in {text}"
    return text.replace(old, new)

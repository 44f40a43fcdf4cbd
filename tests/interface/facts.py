"""Facts and their files.

A fact is one observation, such as an exit code. Facts are a dictionary from (section, name) to a value as text.
"""

import itertools


class Facts(dict):
    def add(self, section, values):
        for name, value in values.items():
            assert (section, name) not in self, f"observed twice: [{section}] {name}"
            self[section, name] = str(value)


def read(path):
    facts = Facts()
    section = None
    for line in path.read_text().splitlines():
        if not line or line.startswith("#"):
            continue

        if line.startswith("["):
            section = line[1:-1]
        else:
            name, value = line.strip().split(" = ", 1)
            facts.add(section, {name: value})

    return facts


def write(path, facts):
    lines = [f"# Recorded by `scripts/interface.sh --record {path.parent.name} {path.stem}`. Do not edit."]
    for section, keys in itertools.groupby(facts, key=lambda key: key[0]):
        lines += ["", f"[{section}]"]
        lines += [f"  {name} = {facts[section, name]}" for _, name in keys]

    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(lines) + "\n")


def differences(expected, observed):
    """Returns a description for each expected fact that does not hold. Additional facts are no difference."""
    found = {}
    last_matches = {}
    for (section, name), value in expected.items():
        actual = observed.get((section, name))
        holds = actual == value

        if name.startswith("line "):
            number = find_line(observed, section, value, after=last_matches.get(section, 0))
            holds = number is not None
            if holds:
                last_matches[section] = number

        if not holds:
            found[section, name] = f"was {value}, is {'gone' if actual is None else actual}"

    return found


def find_line(observed, section, text, after):
    """A report may gain lines, and columns on the right. Its recorded lines must keep their order."""
    for number in itertools.count(after + 1):
        line = observed.get((section, f"line {number}"))
        if line is None:
            return None
        if line == text or line.startswith(f"{text} | "):
            return number

"""Commands, arguments and options, as the help that is generated from the parser lists them."""

import re

from . import program

OPTION = re.compile(r"(?m)^ {2,6}(?:(-\w), )?(--[\w-]+|-\w)(\.\.\.)?(\[=\S+| \[<\S+|[ =][<A-Z]\S*)?(.*)$")
ARGUMENT = re.compile(r"(?m)^  ([<\[])\S+[>\]](\.\.\.)?  (.*)$")


def observe(facts, command=""):
    result = program.run(f"{command} --help")
    section = f"memring {command}".strip()
    facts.add(section, {"exit code of --help": result.returncode})

    # A long description starts on a line of its own.
    text = re.sub(r"\n {10}", "  ", result.stdout)

    for number, (bracket, repeats, description) in enumerate(ARGUMENT.findall(text), start=1):
        name = f"argument {number}"
        facts.add(section, {name: "value"} | annotations(name, description))
        if bracket == "[":
            facts.add(section, {f"{name} optional": "yes"})
        if repeats:
            facts.add(section, {f"{name} repeats": "yes"})

    for short, name, repeats, value, description in OPTION.findall(text):
        # These lines of `memring memcached` list sub-options.
        if name == "-o":
            continue

        facts.add(section, {name: arity(value)} | annotations(name, description))
        if short:
            facts.add(section, {f"{name} short": short})
        if repeats:
            facts.add(section, {f"{name} repeats": "yes"})

    listing = "\n".join(part for part in text.split("\n\n") if part.startswith("Commands"))
    for subcommand in re.findall(r"(?m)^  (?!help )(\S+)", listing):
        observe(facts, f"{command} {subcommand}".strip())


def arity(placeholder):
    if not placeholder:
        return "flag"
    return "optional value" if placeholder.lstrip().startswith("[") else "value"


def annotations(name, description):
    found = {}
    for kind, value in re.findall(r" \[(?:([a-z ]+): )?([^\]]+)\](?= \[|$)", description):
        if kind == "env":
            found[f"{name} variable"] = value
        elif kind == "possible values":
            found |= {f"{name} accepts {choice}": "yes" for choice in value.split(", ")}
        elif kind in ("", "default"):
            found[f"{name} default"] = value

    return found

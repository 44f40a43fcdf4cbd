"""Turns the results of commands and HTTP requests into facts."""

import json
import re

from . import masks, program


class Observer:
    """Asks the first of `nodes`. `state` says what has happened before, and begins the name of each section."""

    def __init__(self, facts, state, nodes):
        self.facts = facts
        self.state = state
        self.nodes = nodes
        self.variables = {"MEMRING_SERVER": nodes[0].address}

    def exit_code(self, arguments):
        self._run(arguments)

    def output(self, arguments, mask=None, stdin=""):
        """For output that scripts take as a whole, so that even an additional line breaks them."""
        stdout = self._mask(self._run(arguments, stdin), mask)
        self._add(arguments, {"stdout": json.dumps(stdout, ensure_ascii=False)})

    def report(self, arguments, mask=None, lines_max=None):
        """For tables and reports. The width of a column depends on its content, so a bar replaces the padding."""
        stdout = self._mask(self._run(arguments), mask)
        lines = [re.sub(r" {2,}", " | ", line.strip()) for line in stdout.splitlines() if line]
        self._add(arguments, {f"line {number}": line for number, line in enumerate(lines[:lines_max], start=1)})

    def json(self, arguments, varying=(), progress=False):
        """With `progress`, the command prints any number of objects, of which the last is the result."""
        arguments += " --json"
        stdout = self._mask(self._run(arguments))
        if progress:
            stdout = stdout.rstrip().rpartition("\n")[2]

        self._add(arguments, json_facts(stdout, varying))

    def route(self, line, varying=(), body=True, headers=None):
        method, path = line.split()
        response = self.nodes[0].admin.request(method, path, headers)

        self._add(line, {"status": response.status})
        if response.content_type:
            self._add(line, {"content type": response.content_type})
        if body and response.content_type == "application/json":
            self._add(line, json_facts(self._mask(response.text), varying))

    def _run(self, arguments, stdin=""):
        result = program.run(arguments, self.variables, stdin)
        self._add(arguments, {"exit code": result.returncode})

        # The wording of an error may change, but a failure must not become silent.
        if result.returncode and result.stderr:
            self._add(arguments, {"stderr": "<message>"})

        return result.stdout

    def _add(self, subject, values):
        self.facts.add(f"{self.state}: {self._mask(subject)}", values)

    def _mask(self, text, pattern=None):
        text = masks.text(text, self.nodes)
        return re.sub(pattern, "<varies>", text) if pattern else text


def json_facts(text, varying):
    try:
        return masks.fields(json.loads(text), varying)
    except json.JSONDecodeError:
        return {"stdout": json.dumps(text)}

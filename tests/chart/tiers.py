"""docs/query-tiers.md against the chart: its commands render, and its clients' settings name the services that come out.

Must not know what the products make of their settings.
"""

import re
import shlex

import yaml
from charts import Chart, run

PAGE = "docs/query-tiers.md"
CLIENTS_PORT = "memcached-client"
# All that a reader has to choose.
CHOSEN = {"memory", "persistence.enabled", "persistence.size", "failureDomain", "podAntiAffinityPreset", "image.registry"}
WITHOUT_TLS = {"Cortex", "Thanos"}
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```", re.MULTILINE | re.DOTALL)
# A name in a cluster, with its port if there is one.
ADDRESS = re.compile(r"[\w-]+\.[\w-]+\.svc\b[\w.]*(?::\d+)?")


def check(report, chart):
    text = (chart.root / PAGE).read_text()
    blocks = BLOCK.findall(text)
    commands = [shlex.split(line) for kind, block in blocks if kind == "sh" for line in block.replace("\\\n", "").splitlines()]
    installs = [command for command in commands if command[:2] == ["helm", "install"]]
    wrong, hosts = [], {}
    for command in installs:
        done = run([chart.helms["4"], "template", *command[2:]], cwd=chart.root)
        if done.returncode:
            wrong.append(f"{shlex.join(command)}: {done.stderr.strip()}")
        wrong += [f"{command[2]}: {size}" for size in unfit_volumes(done.stdout)]
        hosts |= clients_addresses(done.stdout)
    report.check(f"commands of {PAGE}", wrong or unlike_files(chart, installs))
    report.check(f"names in {PAGE}", unlike_names(text, hosts))
    report.check(f"TLS names in {PAGE}", [line for command in installs for line in uncertified(chart, command, text)])
    report.check(f"settings in {PAGE}", [line for kind, block in blocks if kind == "yaml" for line in unreadable(block)])


def unfit_volumes(rendered: str) -> list[str]:
    """A recipe's volume must have twice the memory."""
    memory = re.findall(r"--memory-limit=(\d+)m", rendered)
    storage = re.findall(r"storage: (\d+)Mi", rendered)
    return [] if storage == [str(2 * int(size)) for size in memory] else [f"{storage} Mi of storage for {memory} Mi of memory"]


def clients_addresses(rendered):
    """Where clients come, by name: the port."""
    found = {}
    for one in yaml.safe_load_all(rendered):
        if one and one["kind"] == "Service":
            ports = [port["port"] for port in one["spec"]["ports"] if port["name"] == CLIENTS_PORT]
            host = f"{one['metadata']['name']}.{one['metadata']['namespace']}.svc.cluster.local"
            found |= {host: port for port in ports}
    return found


def unlike_files(chart, installs):
    """Files of values that no command installs, and what a command sets beside the memory."""
    given = {command[command.index("--values") + 1] for command in installs}
    there = {str(path.relative_to(chart.root)) for path in chart.tiers()}
    wrong = [f"{path}: not installed" for path in sorted(there - given)] + [f"{path}: not there" for path in given - there]
    for command in installs:
        settings = ",".join(word for word, flag in zip(command[1:], command) if flag == "--set")
        told = {setting.split("=")[0] for setting in settings.split(",")}
        wrong += [f"{command[2]} sets {sorted(told)}, not {sorted(CHOSEN)}"] if told != CHOSEN else []
    return wrong


def unlike_names(text, hosts):
    """Addresses that the chart does not make, and services that no client is told."""
    named = {tuple(address.split(":")) for address in ADDRESS.findall(text)}
    made = {(host, str(port)) for host, port in hosts.items()} | {(host,) for host in hosts}
    wrong = [f"{':'.join(address)}: the chart makes no such service" for address in sorted(named - made)]
    return wrong + [f"{host}: no client is told" for host in sorted(set(hosts) - {address[0] for address in named})]


def uncertified(chart: Chart, install: list[str], text: str) -> list[str]:
    """The recipe for TLS must give each product a name of its own certificate."""
    product = install[2].removesuffix("-cache").capitalize()
    if product in WITHOUT_TLS:
        return []

    rendered = run([chart.helms["4"], "template", *install[2:], "--set", "tls.enabled=true"], cwd=chart.root).stdout
    certificates = [one for one in yaml.safe_load_all(rendered) if one and one["kind"] == "Certificate"]
    certified = {name for one in certificates for name in one["spec"].get("dnsNames", [])}

    rows = [line for line in text.splitlines() if line.startswith(f"| {product} |")]
    named = set(ADDRESS.findall("".join(rows)))
    return [] if named and named <= certified else [f"{product} is told {sorted(named)}, but has {sorted(certified)}"]


def unreadable(block):
    try:
        yaml.safe_load(block)
    except yaml.YAMLError as error:
        return [f"{block.splitlines()[0]}: {error}"]
    return []

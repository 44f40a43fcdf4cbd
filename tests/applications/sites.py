"""Runs the applications of programs/, with the settings of docs/clients.md or with a list of memcached servers."""

import functools
import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from caches import CLIENT_PORT, Setup, accepts
from harness import Process
from hosts import ADDRESSES, TOP
from manual.pages import blocks

PORTS = {"django": 8001, "rails": 8002, "php": 8003, "symfony": 8004}
URLS = {
    "Django": f"http://127.0.0.1:{PORTS['django']}/click",
    "Rails": f"http://127.0.0.1:{PORTS['rails']}/click",
    "PHP": f"http://127.0.0.1:{PORTS['php']}/click.php",
    "rate limiter": f"http://127.0.0.1:{PORTS['django']}/limited",
    "lock": f"http://127.0.0.1:{PORTS['symfony']}/lock.php",
}


def settings_of_manual() -> dict[str, str]:
    page = (TOP / "docs/clients.md").read_text()

    def below(heading: str, language: str) -> list[str]:
        return blocks(page.split(f"### {heading}\n")[1], language)

    return {
        "retrying_cache.py": below("Django", "python")[0],
        "cache_settings.py": below("Django", "python")[1],
        "cache_settings.rb": below("Rails", "ruby")[0],
        "php.ini": below("PHP sessions", "ini")[0],
        "symfony.txt": re.findall(r"memcached://[^']+", below("Symfony", "yaml")[0])[0],
    }


def settings_for_list() -> dict[str, str]:
    servers = [f"{name}:{CLIENT_PORT}" for name in ADDRESSES]
    django = {"default": {"BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache", "LOCATION": servers}}

    return {
        "cache_settings.py": f"CACHES = {django}",
        "cache_settings.rb": f"config.cache_store = :mem_cache_store, *{servers}",
        "php.ini": f'session.save_handler = memcached\nsession.save_path = "{",".join(servers)}"',
        "symfony.txt": "\n".join(f"memcached://{server}" for server in servers),
    }


@contextmanager
def running(setup: Setup, folder: Path) -> Iterator[None]:
    shutil.copytree(Path(__file__).parent / "programs", folder)
    for name, text in (settings_of_manual() if setup.is_memring else settings_for_list()).items():
        (folder / name).write_text(text)

    php = "PHP_CLI_SERVER_WORKERS=20 php -c php.ini -d display_errors=0 -d log_errors=1 -S {}"
    commands = {
        "django": sys.executable + " -m gunicorn --preload --threads 20 --bind {} django_site",
        # Each worker keeps one connection to the cache, so several are needed to reach every node.
        "rails": "puma --environment production --preload --workers 6 --threads 1:1 --bind tcp://{}",
        "php": php,
        "symfony": php,
    }

    # With a PID namespace of its own, a server's workers end with it.
    wrapper = ["unshare", "--pid", "--kill-child", "env", "--chdir", str(folder), f"HOME={folder}"]
    servers = [Process(name, wrapper, commands[name].format(f"127.0.0.1:{port}").split(), logs=folder) for name, port in PORTS.items()]

    with ExitStack() as stack:
        for server in servers:
            stack.enter_context(server)
        for server in servers:
            server.wait_until("it listens", functools.partial(accepts, "127.0.0.1", PORTS[server.name]))
        yield

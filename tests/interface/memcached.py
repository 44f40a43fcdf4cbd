"""`memring memcached`: its defaults, the effect of its options, and the options that it only accepts."""

from pathlib import Path

from harness import Ports

from . import config, program, stats
from .program import HOST

SHORT = "-m 128 -I 2m -M -c 300 -b 77 -t 2 -B ascii -A -F -X -W -v -o idle_timeout=600"
LONG = (
    "--memory-limit=128 --max-item-size=2m --disable-evictions --conn-limit=300 --listen-backlog=77 --threads=2"
    " --protocol=ascii --enable-shutdown --disable-flush-all --disable-dumping --disable-watch --verbose"
    " --extended=ext_path=values:64m,ext_item_size=700,ext_threads=2"
)
SECURE = (
    "-S -Z -o ssl_chain_cert=tls/nodes.crt,ssl_key=tls/nodes.key,ssl_ca_cert=tls/ca.crt,ssl_verify_mode=2"
    " -o ssl_min_version=3,ssl_ciphers=HIGH,ssl_keyformat=1,ssl_session_cache"
)
IGNORED = "-U 0 -R 30 -f 1.5 -n 64 -k -L -r -C -D : -e items -N 1"
SUBOPTIONS = """
    no_maxconns_fast maxconns_fast no_modern modern track_sizes hashpower=20 no_hashexpand hash_algorithm=xxh3
    no_slab_reassign slab_reassign no_slab_automove slab_automove=1 slab_automove_ratio=0.5 slab_automove_window=10
    slab_automove_freeratio=0.1 slab_sizes=128-256 no_chunked_items slab_chunk_max=512 tail_repair_time=60
    no_lru_crawler lru_crawler lru_crawler_sleep=100 lru_crawler_tocrawl=100 no_lru_maintainer lru_maintainer
    hot_lru_pct=20 warm_lru_pct=40 hot_max_factor=0.2 warm_max_factor=2 temporary_ttl=60
    watcher_logbuf_size=256 worker_logbuf_size=64 inline_ascii_resp no_inline_ascii_resp drop_privileges no_drop_privileges
    resp_obj_mem_limit read_buf_mem_limit=10 sock_cookie_id=1 ssl_wbuf_size=16 ssl_kernel_tls
    ext_page_size=64 ext_wbuf_size=4 ext_io_depth=1 ext_item_age=60 ext_low_ttl=60 ext_recache_rate=2000
    ext_compact_under=1 ext_drop_under=1 ext_max_sleep=1000 ext_max_frag=0.8 ext_drop_unread
"""


def observe(facts):
    config.create_credentials()

    defaults = settings("")
    facts.add("defaults: stats settings", stats.portable(defaults))

    for arguments, variables in ((SHORT, {}), (LONG, {}), (IGNORED, {}), (SECURE, config.CLIENT_VARIABLES)):
        changed = {name: value for name, value in settings(arguments, variables).items() if value != defaults.get(name)}
        facts.add(arguments, {"starts": "yes"} | changed)

    # The node does not start if it refuses one of them.
    settings(f"-o {','.join(SUBOPTIONS.split())}")
    facts.add("sub-options of -o", dict.fromkeys(SUBOPTIONS.split(), "accepted"))


def settings(arguments, client_variables=None):
    ports = Ports()
    variables = {"MEMRING_NAME": "n1", "MEMCACHED_SASL_PWDB": "users"}

    with program.single_node(ports, f"memcached -l {HOST} -p {ports.client} -P pid {arguments}", variables) as node:
        program.wait_until("-P writes the process id", lambda: has_pid_file(node))
        return stats.settings(node, client_variables)


def has_pid_file(node):
    return Path("pid").exists() and Path("pid").read_text().strip() == str(node.pid)

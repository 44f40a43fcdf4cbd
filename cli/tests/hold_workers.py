"""Keeps the worker threads of some processes from running until stdin closes: hold_workers.py PID..."""

import ctypes
import os
import pathlib
import sys

PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207
WAIT_FOR_THREADS = 0x40000000

libc = ctypes.CDLL(None, use_errno=True)
tasks = [task for pid in sys.argv[1:] for task in pathlib.Path(f"/proc/{pid}/task").iterdir()]
workers = [int(task.name) for task in tasks if (task / "comm").read_text().startswith("worker-")]

for thread in workers:
    for request in (PTRACE_SEIZE, PTRACE_INTERRUPT):
        if libc.ptrace(request, thread, None, None) != 0:
            print("ptrace:", os.strerror(ctypes.get_errno()))
            sys.exit(1)
    os.waitpid(thread, WAIT_FOR_THREADS)

print(len(workers), flush=True)
# The kernel lets the threads go when this process exits.
sys.stdin.read()

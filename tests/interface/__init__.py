"""Holds memring to the interface of its releases. README.md explains the rules."""

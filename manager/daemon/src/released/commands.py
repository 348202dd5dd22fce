#!/usr/bin/env python3
"""Prints each command of a pgstead binary with its options, by its own help."""

import re
import subprocess
import sys


def show(words):
    text = subprocess.run([sys.argv[1], *words, "--help"], capture_output=True, text=True, check=True).stdout
    name = " ".join(["pgstead", *words])
    print(name)
    usage = re.search(r"^Usage: .*$", text, re.M).group()
    # Options that are needed stand there with their values, and what need not be said in brackets.
    # A group such as <--url <URL>|--url-file <FILE>> needs no argument in a fixed place.
    needed = re.sub(r"<(?:[A-Z]+\|)?--.*?>>|--[a-z-]+[ =]<[^>]*>|\[[^]]*\]|<COMMAND>", "", usage)
    print(f"{name} needs {len(re.findall('<[A-Z|-]+>', needed))}")
    for option in re.findall(r"^ +(?:-\w, )?--([a-z-]+)", text, re.M):
        print(f"{name} --{option}")
    commands = re.search(r"^Commands:\n((?:.+\n)+)", text, re.M)
    for command in re.findall(r"^  ([a-z-]+)", commands.group(1), re.M) if commands else []:
        if command != "help":
            show([*words, command])


show([])

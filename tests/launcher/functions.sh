#!/usr/bin/env bash
# The launcher for shell scripts, which source this file. __main__.py describes the commands of `launcher`.
# shellcheck disable=SC2034 # the variables are for the sourcing script

launcher_path=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
launcher() { PYTHONPATH=$launcher_path python3 -B -m launcher "$@"; }

# Runs a command in the background, and sets $!. The kernel kills it when this shell ends, so a subshell must not call it.
launch() { setpriv --pdeathsig KILL "$@" & }

# Launches one node, and waits until it listens. Sets `node` to its process ID, and `address`. Exits if it does not start.
start_node() { # log, command
    # The log must exist before it is read, and must not have the address of an earlier node.
    : >"$1"
    launch "${@:2}" >>"$1" 2>&1
    node=$!
    address=$(launcher address "$node" "$1") || exit
}

# Sets the array `ports` to ports that stay reserved until a process exits.
reserve_ports() { # count, process ID (default: this shell's)
    local line
    line=$(launcher ports "${2:-$$}" "$1") || exit
    read -ra ports <<<"$line"
}

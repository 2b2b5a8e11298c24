#!/bin/sh
# The node's program (ANNULUS_TEST_NODE) with variables of its own: those in the file `environment` beside its configuration.
# `annulus dev` calls it with `--config FILE` first, and starts all nodes alike.
set -eu

variables=$(dirname "$2")/environment
if [ -f "$variables" ]; then
    set -a
    . "$variables"
    set +a
fi
if [ -n "${ANNULUS_TEST_FORMER_NODE:-}" ]; then
    # Early programs refuse settings that they don't know: the ports of Redis, and all from its section on.
    config=$2.former
    sed -e '/^  redis/d' -e '/^redis:/,$d' "$2" >"$config"
    shift 2
    exec "$ANNULUS_TEST_FORMER_NODE" --config "$config" "$@"
fi
exec "$ANNULUS_TEST_NODE" "$@"

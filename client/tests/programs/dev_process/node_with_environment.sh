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
exec "${ANNULUS_TEST_FORMER_NODE:-$ANNULUS_TEST_NODE}" "$@"

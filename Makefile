# Everything starts here. The targets are thin: `cargo xtask` does the work.
.DEFAULT_GOAL := help
SHELL := /bin/bash

ANNULUS_CACHE ?= $(HOME)/.cache/annulus
export ANNULUS_CACHE

# Leave out the tests that need a cluster: make test E2E=no
E2E ?= yes

.PHONY: help dev up down test soak verify advisories fix bench faults release deps env

help: ## List the targets
	@grep -E '^[a-z]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z]+):.*## /  \1\t/' | expand -t 12

dev: deps ## Run a local ring of three nodes; Ctrl-C ends it, its data stays
	@cargo xtask dev

# What is compiled only once is compiled sooner in one piece, and without notes for compiling parts of it again. A tree
# that has such notes, of more than xtask, goes on with them.
ifeq ($(filter-out target/debug/incremental/xtask-%,$(wildcard target/debug/incremental/*)),)
test soak faults: export CARGO_INCREMENTAL = 0
test soak faults: export CARGO_PROFILE_DEV_CODEGEN_UNITS = 1
endif
test: deps ## Run everything: checks, unit, property and process tests, and those on a real Kubernetes
	@xtask/install-packages tests
	cargo xtask test $(if $(filter no,$(E2E)),--without-cluster)

up: deps ## Start a real Kubernetes with the operator and a KVCluster; the first time compiles for 20 to 30 minutes
	cargo xtask up

down: ## End the clusters of `make up`, or of an interrupted `make test`
	cargo xtask down

soak: deps ## Simulate clusters under faults, with ever new seeds, for half an hour: make soak MINUTES=5
	cargo xtask soak $(if $(MINUTES),--minutes $(MINUTES))

verify: deps ## Check without changing anything: format, lints, docs, generated files, licences, protobuf, charts
	cargo xtask verify

advisories: ## Compare all dependencies with known weaknesses; needs GitHub
	cargo xtask advisories

fix: deps ## Format, apply what clippy can mend, write the generated files
	cargo fmt --all
	eval "$$(cargo xtask env)" && cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo xtask generate

bench: deps ## Run the benchmarks and print their figures
	cargo xtask bench

faults: deps ## Run five real nodes under faults for ten minutes and judge what they did: make faults MINUTES=60
	cargo xtask faults $(if $(MINUTES),--minutes $(MINUTES))

release: deps ## Build programs, images, charts, bills of materials and checksums into target/release-files; over an hour on two cores
	cargo xtask release

deps: ## Check the toolchains, install the Debian packages that are missing, and fetch a prebuilt RocksDB once
	@xtask/install-packages
	@cargo xtask rocksdb

env: ## Print the environment for calling cargo directly: eval "$$(make env)"
	@cargo xtask env

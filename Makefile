# Everything starts here. The targets are thin: `cargo xtask` does the work.
.DEFAULT_GOAL := help
SHELL := /bin/bash

ANNULUS_CACHE ?= $(HOME)/.cache/annulus
export ANNULUS_CACHE

# Leave out the tests that need a cluster: make test-all E2E=no
E2E ?= yes

.PHONY: help dev up down test test-all soak verify advisories fix bench faults release deps env

help: ## List the targets
	@grep -E '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /  \1\t/' | expand -t 12

dev: deps ## Run a local ring of three nodes; Ctrl-C ends it, its data stays
	@cargo xtask dev

test: deps ## The quick tier: format, lints, unit and property tests, and a few tests of whole nodes
	cargo xtask test

test-all: test ## Every check and test, those on a real Kubernetes included; needs root, Go, Node.js and Python
	@xtask/install-packages all
	cargo xtask test-rest $(if $(filter no,$(E2E)),--without-cluster)

up: deps ## Start a real Kubernetes with the operator and a KVCluster
	cargo xtask up

down: ## End the clusters of `make up`, or of an interrupted `make test-all`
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
	@xtask/install-packages faults
	cargo xtask faults $(if $(MINUTES),--minutes $(MINUTES))

release: deps ## Build programs, images, charts, bills of materials and checksums into target/release-files; over an hour on two cores
	cargo xtask release

deps: ## Check the toolchains, install the Debian packages that are missing, and fetch a prebuilt RocksDB once
	@xtask/install-packages
	@cargo xtask rocksdb

env: ## Print the environment for calling cargo and nextest directly: eval "$$(make env)"
	@cargo xtask env

# Builds the replica under the name that the course requires: `make` for CS 3700, `make 4730kvstore` for CS 4730.

# Cargo decides what is out of date, so it always runs. The recipes read the target directory from the environment.
TARGET = "$${CARGO_TARGET_DIR:-target}"

.PHONY: all replica clean

all: 3700kvstore

# Remove the old program first, because a running one cannot be overwritten.
3700kvstore 4730kvstore: replica
	@cmp -s $(TARGET)/release/leasekv $@ || { rm -f $@ && cp $(TARGET)/release/leasekv $@; }

replica:
	cargo build --release --locked --package leasekv --no-default-features --target-dir $(TARGET)

clean:
	rm -f 3700kvstore 4730kvstore
	cargo clean --release --locked --package leasekv --target-dir $(TARGET)

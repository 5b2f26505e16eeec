# shellcheck shell=bash
# Gives each node a user's rules beside the built-in ones.
for config in nodes/*/node.toml; do
  printf '\n[detection]\nrules = "%s/ours"\n' "$RELEASE" >>"$config"
done

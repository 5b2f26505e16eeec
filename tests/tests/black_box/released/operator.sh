# Follows reader.sh for the install page, and gives the commands the secrets that its reader types at their prompts.
declare -A passwords secrets
address() { sed -n "s/^$1 = \"\(.*\)\"/\1/p" try/cluster.toml; }
code() { sleep 1; command holdfast totp "${secrets[$user]}"; }

holdfast() {
  case "$1 ${2-}" in
    'login '*)
      user=$2
      HOLDFAST_PASSWORD=${passwords[$user]} HOLDFAST_NEW_PASSWORD=Second-Kettle-4-Tea command holdfast "$@" --totp "$(code)"
      passwords[$user]=Second-Kettle-4-Tea ;;
    'init try') read -r _ user _ passwords[ada] _ _ secrets[ada] <<<"$(command holdfast "$@" | grep ^Administrator)" ;;
    'users create') { read -r "passwords[$3]"; read -r "secrets[$3]"; } <<<"$(command holdfast "$@" | sed -n 's/.*only now: //p')" ;;
    # The probes may have taken the first numbers.
    'proposals approve') command holdfast "$1" "$2" "$(command holdfast proposals list --json | jq '.proposals[0].id')" ;;
    # The node replaces the shell of its job, so that it ends with it.
    'start '*) exec holdfast "$@" ;;
    *) command holdfast "$@" ;;
  esac
}

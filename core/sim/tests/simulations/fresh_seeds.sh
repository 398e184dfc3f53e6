#!/bin/sh
# Stands in for the simulator in `fresh_seeds.rs`. It runs at most two short seeds of the real one, whatever the time.
run_short_seeds() {
  printf '%s\n' "$@" | "$REAL_SIM" run --brief --seeds 1..3 --scenario /dev/stdin
}

case $* in
  *--single*) kill -KILL $$ ;;
  *operator.txt*) run_short_seeds 'ops = 1' ;;
  *--scenario*) echo '0 seeds, to save time' ;;
  *) run_short_seeds 'ops = 30' 'crash_every = 10' 'fault = database-sync' ;;
esac

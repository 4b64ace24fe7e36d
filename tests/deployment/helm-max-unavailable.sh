#!/usr/bin/env bash
# Repeats the repairs of helm-changes.sh with the feature MaxUnavailableStatefulSet, which changes how pods are replaced.
KUBERNETES_GATES=MaxUnavailableStatefulSet=true exec "$(dirname "$0")/helm-changes.sh" \
    no_pod_stops_while_a_lower_one_is_absent upgrades_and_rollbacks_repair_a_broken_cluster

# shellcheck shell=bash disable=SC2154,SC2034
# Installs Helm. Must be sourced after tests/etcd/lib/common.sh.
#   HELM   the program. By default micromamba installs Helm 4 from conda-forge.
#   CHART  the chart. By default it is that of this tree.
chart=${CHART:-deploy/helm}
helm_program=${HELM:-$cache/helm/env/bin/helm}
[ -n "${HELM:-}" ] || cached helm from_conda_forge kubernetes-helm=4 || skip "Helm is missing: install micromamba, or set HELM"

# Without this file Helm has no cluster, whatever the home directory of the user has.
helm() { HOME=$work KUBECONFIG=$work/kubeconfig "$helm_program" "$@"; }

#!/usr/bin/env bash
# A disposable Kubernetes node with a real kubelet, containerd and runc. It needs root and no image registry.
#
#   kubernetes-node.sh check            print why the node cannot run: status 3 for the host, 4 for a missing program
#   kubernetes-node.sh up               start; returns when a pod can run
#   kubernetes-node.sh down             stop everything and delete the state
#   kubernetes-node.sh exec COMMAND...  run a command on the node, with KUBECONFIG set
#   kubernetes-node.sh import ARCHIVE   load an OCI or Docker image archive
#   kubernetes-node.sh stop NAME [SIG]  stop a daemon; containers keep running
#   kubernetes-node.sh start NAME       start it again
#   kubernetes-node.sh reboot [--wipe]  kill every process and boot again; --wipe loses containerd's records
#   kubernetes-node.sh off              kill every process, and keep the disk
#   kubernetes-node.sh partition|heal   cut or restore a second node's link to the first; containers keep running
#
# With JOIN set to a running node's NODE_DIR, these commands control a second node of its cluster, which runs only
# containerd and a kubelet. Give it its own NODE_DIR and NODE_NAME, and take it down first. Pods of both reach each other.
#
# Daemons: etcd apiserver controllers scheduler containerd kubelet dns. Their logs are in $NODE_DIR/log.
# The image localhost/busybox:1 is preloaded. There is no kube-proxy, so only headless Services and the API's work.
# The host needs cgroup v1 controllers. No host-wide kernel setting is changed.
# .ci/install --extended installs the programs. Tests use this script through real_node.py.
#
# The node has its own network, mount, PID, IPC, UTS and cgroup namespaces. It has no route out and the host has no
# route in, so run clients with `exec`. It sees the host's files, except /run, /var/lib and /var/log.
set -euo pipefail

RUNTIME=/opt/container-runtime
PATH=/opt/kubernetes/bin:$RUNTIME/usr/bin:$RUNTIME/usr/sbin:/usr/sbin:/usr/bin:/sbin:/bin
CNI_DIR=$RUNTIME/usr/lib/cni
BUSYBOX=$RUNTIME/bin/busybox

: "${NODE_DIR:=${TMPDIR:-/tmp}/kubernetes-node}" # all state; an absolute path outside /run, /var/lib and /var/log
: "${NODE_NAME:=node1}"
: "${START_TIMEOUT:=180}"       # seconds for each step of `up`
: "${KUBELET_CONFIG:=}"         # more lines of KubeletConfiguration
: "${CONTROLLER_FLAGS:=}"       # such as --node-monitor-grace-period=20s
: "${LIFELINE:=}"               # a FIFO; the node powers off when its last writer exits
: "${JOIN:=}"                   # the first node's NODE_DIR
export JOIN NODE_DIR NODE_NAME START_TIMEOUT KUBELET_CONFIG CONTROLLER_FLAGS

SELF=$(realpath "$0")
CLUSTER_DIR=${JOIN:-$NODE_DIR}
DNS_IP=10.244.0.1
NODE_IP=$DNS_IP
[ -z "$JOIN" ] || NODE_IP=10.244.1.1
LINK=10.250.0 # between two nodes; the first has .1 and the second .2
API_IP=10.96.0.1 # the `kubernetes` Service's address; listening on it replaces kube-proxy
CGROUP=kubernetes-node-$(printf %s "$NODE_DIR" | cksum | cut -d' ' -f1)

die() { echo "kubernetes-node: $1" >&2; exit "${2:-1}"; }

wait_for() { # DESCRIPTION COMMAND...
  local deadline=$((SECONDS + START_TIMEOUT))
  until "${@:2}" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || die "timed out waiting for $1; see $NODE_DIR/log"
    sleep 0.3
  done
}

# ---- On the host ----

is_up() { grep -qzxF "NODE_DIR=$NODE_DIR" "/proc/$(cat "$NODE_DIR/init.pid" 2>/dev/null || echo 0)/environ" 2>/dev/null; }
is_down() { ! is_up; }

# The node's cgroups are children of the caller's, so the caller's limits still apply.
create_cgroups() {
  local controllers path parent
  while IFS=: read -r _ controllers path; do
    controllers=${controllers#name=}
    parent=/sys/fs/cgroup/${controllers:-unified}${path%/}
    [ -d "$parent" ] || continue
    mkdir -p "$parent/$CGROUP"
    echo "$parent/$CGROUP" >>"$NODE_DIR/cgroups"
    # By default, all of the node's processes together would get the CPU time of one process on a busy host.
    [ ! -e "$parent/$CGROUP/cpu.shares" ] || echo 3072 >"$parent/$CGROUP/cpu.shares"
    if [ "$controllers" = cpuset ]; then
      cat "$parent/cpuset.cpus" >"$parent/$CGROUP/cpuset.cpus"
      cat "$parent/cpuset.mems" >"$parent/$CGROUP/cpuset.mems"
    fi
  done </proc/self/cgroup
}

remove_cgroups() {
  local group
  while read -r group; do
    [ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} + || return 1
  done <"$NODE_DIR/cgroups"
}

# Replaces this process. The environment is reset, so that no proxy setting reaches the node.
exec_in_cgroups() {
  local group pid=$BASHPID
  while read -r group; do echo "$pid" >"$group/cgroup.procs"; done <"$NODE_DIR/cgroups"
  exec env -i PATH="$PATH" HOME="$NODE_DIR" LANG=C.UTF-8 KUBECONFIG="$CLUSTER_DIR/admin.kubeconfig" \
    NODE_DIR="$NODE_DIR" NODE_NAME="$NODE_NAME" START_TIMEOUT="$START_TIMEOUT" CONTROLLER_FLAGS="$CONTROLLER_FLAGS" \
    LIFELINE="$LIFELINE" JOIN="$JOIN" "$@"
}

on_node() {
  is_up || die "no node is running in $NODE_DIR"
  (exec_in_cgroups nsenter --target "$(cat "$NODE_DIR/init.pid")" --net --mount --pid --ipc --uts --cgroup --wdns="$PWD" "$@")
}

issue_certificate() { # NAME SUBJECT [OPENSSL OPTION...]
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj "$2" \
    -keyout "$NODE_DIR/pki/$1.key" -out "$NODE_DIR/pki/$1.crt" "${@:3}" 2>>"$NODE_DIR/log/openssl.log"
}

write_credentials() {
  local name signed=(-CA "$NODE_DIR/pki/ca.crt" -CAkey "$NODE_DIR/pki/ca.key" -addext basicConstraints=CA:FALSE)
  if [ -n "$JOIN" ]; then cp "$JOIN"/pki/ca.{crt,key} "$NODE_DIR/pki"; else issue_certificate ca /CN=test-ca; fi
  issue_certificate server /CN=apiserver "${signed[@]}" -addext \
    "subjectAltName=IP:$API_IP,IP:127.0.0.1,DNS:kubernetes.default.svc"
  issue_certificate admin /O=system:masters/CN=admin "${signed[@]}"
  issue_certificate kubelet "/O=system:nodes/CN=system:node:$NODE_NAME" "${signed[@]}"
  issue_certificate tokens /CN=service-accounts
  for name in admin kubelet; do
    cat >"$NODE_DIR/$name.kubeconfig" <<END
apiVersion: v1
kind: Config
current-context: node
contexts: [{name: node, context: {cluster: node, user: $name}}]
clusters: [{name: node, cluster: {server: "https://$API_IP", certificate-authority: $NODE_DIR/pki/ca.crt}}]
users: [{name: $name, user: {client-certificate: $NODE_DIR/pki/$name.crt, client-key: $NODE_DIR/pki/$name.key}}]
END
  done
}

write_configuration() {
  echo "nameserver $DNS_IP" >"$NODE_DIR/resolv.conf"
  cat >"$NODE_DIR/Corefile" <<END
. {
  bind $NODE_IP
  errors
  kubernetes cluster.local {
    kubeconfig $NODE_DIR/admin.kubeconfig node
    ttl 30
  }
  cache 30
}
END
  cat >"$NODE_DIR/cni/pods.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isDefaultGateway": true,
  "ipam": {"type": "host-local", "subnet": "${NODE_IP%.*}.0/24", "gateway": "$NODE_IP", "dataDir": "/run/cni-ipam"}}]}
END
  cat >"$NODE_DIR/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true # never lower an OOM score, which would need CAP_SYS_RESOURCE
disable_apparmor = true
cni = { bin_dir = "$CNI_DIR", conf_dir = "$NODE_DIR/cni" }
END
  cat >"$NODE_DIR/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {x509: {clientCAFile: $NODE_DIR/pki/ca.crt}}
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
protectKernelDefaults: true # fail rather than change a kernel setting
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/kubelet/volume-plugins
resolvConf: $NODE_DIR/resolv.conf
clusterDNS: [$DNS_IP]
clusterDomain: cluster.local
# The host's disk and memory are shared: never evict pods or delete images because of them.
evictionHard: {memory.available: "0%", nodefs.available: "0%", nodefs.inodesFree: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
$KUBELET_CONFIG
END
}

# Writes images.tar in Docker's archive format: two images that share one busybox layer.
build_images() (
  mkdir -p "$NODE_DIR"/image/root/{bin,etc,tmp}
  cd "$NODE_DIR/image"
  chmod 1777 root/tmp
  cp "$BUSYBOX" root/bin/busybox
  for applet in $("$BUSYBOX" --list); do [ -e "root/bin/$applet" ] || ln -s busybox "root/bin/$applet"; done
  tar -C root -cf layer.tar .
  describe() { # JSON COMMAND
    printf '{"os": "linux", "architecture": "%s", "config": {"Env": ["PATH=/bin"], "Cmd": %s},
      "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' \
      "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')" "$1" "$(sha256sum layer.tar | cut -d' ' -f1)"
  }
  describe '["sh"]' >busybox.json
  describe '["sh", "-c", "while :; do sleep 86400 & wait; done"]' >pause.json # `wait` also reaps orphans
  echo '[{"Config": "busybox.json", "RepoTags": ["localhost/busybox:1"], "Layers": ["layer.tar"]},
    {"Config": "pause.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' >manifest.json
  tar -cf ../images.tar manifest.json busybox.json pause.json layer.tar
)

in_first_network() { nsenter --target "$(cat "$JOIN/init.pid")" --net "$@"; }

partition() { in_first_network ip link set "$NODE_NAME" down; }

heal() {
  in_first_network ip link set "$NODE_NAME" up
  in_first_network ip route replace "${NODE_IP%.*}.0/24" via "$LINK.2"
}

connect() {
  local forward='echo 1 >/proc/sys/net/ipv4/ip_forward' # of that network namespace only
  in_first_network ip link delete "$NODE_NAME" 2>/dev/null || true
  in_first_network ip link add "$NODE_NAME" type veth peer name uplink netns "$(cat "$NODE_DIR/init.pid")"
  in_first_network ip address add "$LINK.1/30" dev "$NODE_NAME"
  in_first_network sh -c "$forward"
  heal
  on_node sh -ec "ip address add $LINK.2/30 dev uplink; ip link set uplink up; ip route add default via $LINK.1; $forward"
}

power_on() {
  rm -f "$NODE_DIR"/{init.pid,booted,cgroups}
  create_cgroups
  (exec_in_cgroups setsid unshare --net --mount --pid --ipc --uts --cgroup --fork "$SELF" _init) \
    </dev/null >>"$NODE_DIR/log/init.log" 2>&1 &
  wait_for "the namespaces" test -e "$NODE_DIR/booted"
  [ -z "$JOIN" ] || connect
  on_node "$SELF" _boot
}

# Killing PID 1 kills every process on the node, which frees its mounts and network.
power_off() {
  if is_up; then kill -KILL "$(cat "$NODE_DIR/init.pid")"; fi
  wait_for "the node to stop" is_down
  [ ! -e "$NODE_DIR/cgroups" ] || wait_for "the cgroups to empty" remove_cgroups
}

check() {
  local program
  [ "$(id -u)" = 0 ] || die "needs root" 3
  [ -w /sys/fs/cgroup/memory ] || die "needs writable cgroup v1 controllers" 3
  unshare --net --mount --pid --ipc --uts --cgroup --fork --mount-proc true 2>/dev/null ||
    die "needs permission to create namespaces" 3
  for program in etcd kube-{apiserver,controller-manager,scheduler} kubelet kubectl containerd ctr runc ip openssl \
    coredns "$BUSYBOX" "$CNI_DIR/bridge"; do
    command -v "$program" >/dev/null || die "needs $program; run .ci/install --extended" 4
  done
  unshare --net sh -c 'ip link add pods type bridge && ip link add type veth' 2>/dev/null ||
    die "needs a kernel with bridge and veth devices" 3
  grep -qw overlay /proc/filesystems || die "needs a kernel with overlayfs" 3
}

up() {
  check
  [ ! -e "$NODE_DIR" ] || die "$NODE_DIR exists; run down first"
  mkdir -p "$NODE_DIR"/{log,pki,cni,sysctl,var/lib,var/log}
  chmod 700 "$NODE_DIR/pki"
  touch "$NODE_DIR/.kubernetes-node"
  trap power_off EXIT # a failed start leaves only its logs
  write_credentials
  write_configuration
  build_images
  power_on
  trap - EXIT
  echo "ready after $SECONDS s"
}

down() {
  [ -e "$NODE_DIR" ] || return 0
  [ -e "$NODE_DIR/.kubernetes-node" ] || die "$NODE_DIR was not created by this script"
  power_off
  rm -rf --one-file-system "$NODE_DIR"
}

reboot() {
  is_up || die "no node is running in $NODE_DIR"
  power_off
  if [ "$1" = --wipe ]; then rm -rf --one-file-system "$NODE_DIR/var/lib/containerd"; fi
  power_on
}

# ---- On the node ----

init() {
  local pid group name setting
  read -r pid _ </proc/self/stat # still the host's /proc, so this is the host's number for PID 1
  echo "$pid" >"$NODE_DIR/init.pid"
  mount -t proc proc /proc
  mount -t sysfs sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  while read -r group; do
    name=$(cut -d/ -f5 <<<"$group")
    mkdir "/sys/fs/cgroup/$name"
    case $name in
      unified) mount -t cgroup2 cgroup2 /sys/fs/cgroup/unified ;;
      systemd) mount -t cgroup -o none,name=systemd cgroup /sys/fs/cgroup/systemd ;;
      *) mount -t cgroup -o "$name" cgroup "/sys/fs/cgroup/$name" ;;
    esac
  done <"$NODE_DIR/cgroups"
  mount -t tmpfs tmpfs /run
  mount --bind "$NODE_DIR/var/lib" /var/lib
  mount --bind "$NODE_DIR/var/log" /var/log
  [ ! -e /etc/resolv.conf ] || mount --bind "$NODE_DIR/resolv.conf" /etc/resolv.conf
  # The kubelet insists on these host-wide settings. It reads private copies, so the host keeps its own.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    name=${setting%=*}
    echo "${setting#*=}" >"$NODE_DIR/sysctl/${name##*/}"
    mount --bind "$NODE_DIR/sysctl/${name##*/}" "/proc/sys/$name"
  done
  mount --make-rshared / # within this namespace only: unshare has detached it from the host
  hostname "$NODE_NAME"
  ip link set lo up
  [ -n "$JOIN" ] || ip address add "$API_IP/32" dev lo
  ip link add pods address 02:00:00:00:00:01 type bridge
  ip address add "$NODE_IP/24" dev pods
  ip link set pods up
  touch "$NODE_DIR/booted"
  if [ -n "$LIFELINE" ]; then cat "$LIFELINE"; else sleep infinity; fi &
  wait # also reaps orphans
}

boot() {
  local name first=(etcd containerd apiserver) later=(controllers scheduler kubelet dns)
  [ -z "$JOIN" ] || first=(containerd) later=(kubelet)
  for name in "${first[@]}"; do start "$name"; done
  wait_for containerd ctr version
  ctr --namespace k8s.io images import "$NODE_DIR/images.tar" >/dev/null
  wait_for "the API server" kubectl get --raw /readyz
  for name in "${later[@]}"; do start "$name"; done
  wait_for "the default service account" kubectl get serviceaccount default
  wait_for "the kubelet" kubectl get --raw "/api/v1/nodes/$NODE_NAME/proxy/healthz"
  wait_for "the node" is_schedulable
}

is_schedulable() {
  [ "$(kubectl get node "$NODE_NAME" -o 'jsonpath={.spec.taints}{.status.conditions[?(@.type=="Ready")].status}')" = True ]
}

start() {
  local command pki=$NODE_DIR/pki client=(--kubeconfig "$NODE_DIR/admin.kubeconfig" --leader-elect=false --secure-port=0)
  # shellcheck disable=SC2206 # CONTROLLER_FLAGS is a list of words
  case $1 in
    etcd) command=(etcd --data-dir /var/lib/etcd --unsafe-no-fsync --log-level warn) ;;
    containerd) command=(containerd --config "$NODE_DIR/containerd.toml") ;;
    apiserver)
      command=(kube-apiserver --etcd-servers http://127.0.0.1:2379 --authorization-mode "Node,RBAC"
        --bind-address "$API_IP" --advertise-address "$API_IP" --secure-port 443
        --service-cluster-ip-range "${API_IP%.*}.0/24" --enable-admission-plugins NodeRestriction
        --tls-cert-file "$pki/server.crt" --tls-private-key-file "$pki/server.key" --client-ca-file "$pki/ca.crt"
        --kubelet-client-certificate "$pki/admin.crt" --kubelet-client-key "$pki/admin.key"
        --kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes.default.svc
        --service-account-key-file "$pki/tokens.crt" --service-account-signing-key-file "$pki/tokens.key") ;;
    controllers)
      command=(kube-controller-manager "${client[@]}" --root-ca-file "$pki/ca.crt" --controller-start-interval 0
        --service-account-private-key-file "$pki/tokens.key" --flex-volume-plugin-dir /var/lib/flex $CONTROLLER_FLAGS) ;;
    scheduler) command=(kube-scheduler "${client[@]}") ;;
    kubelet)
      command=(kubelet --config "$NODE_DIR/kubelet.yaml" --kubeconfig "$NODE_DIR/kubelet.kubeconfig" --node-ip "$NODE_IP") ;;
    dns) command=(coredns -conf "$NODE_DIR/Corefile") ;;
    *) die "unknown daemon: $1" ;;
  esac
  cd /
  setsid "${command[@]}" </dev/null >>"$NODE_DIR/log/$1.log" 2>&1 &
  echo $! >"/run/$1.pid"
}

stop() {
  local pid
  pid=$(cat "/run/$1.pid")
  kill "-${2:-TERM}" "$pid"
  wait_for "$1 to stop" test ! -e "/proc/$pid"
  rm "/run/$1.pid"
}

case ${1:-} in
  check | up | down | partition | heal) "$1" ;;
  off) power_off ;;
  reboot) reboot "${2:-}" ;;
  exec) on_node "${@:2}" ;;
  import) on_node ctr --namespace k8s.io images import "$(realpath "$2")" ;;
  start | stop) on_node "$SELF" "_$1" "${@:2}" ;;
  _init | _boot | _start | _stop) "${1#_}" "${@:2}" ;;
  *) sed -n '2,/^set /s/^# \?//p' "$SELF"; exit 2 ;;
esac

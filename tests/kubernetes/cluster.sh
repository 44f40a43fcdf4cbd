#!/usr/bin/env bash
# A plain Kubernetes, without zone labels or feature gates: three machines and a registry, with no route out. Needs root and cgroup v1.
#   cluster.sh up            start it; IP_FAMILY=6 gives pods and Services IPv6 addresses
#   cluster.sh in COMMAND…   run kubectl, helm or a client in its network
#   cluster.sh load ARCHIVE  import an image into each machine
#   cluster.sh down          stop it, and delete its state
# K8S_DIR is the folder for its state. `scripts/install-tools.sh kubernetes` installs its programs.
set -euo pipefail
self=$(realpath "$0")
tools=$(realpath "$(dirname "$self")/../../.tools")/kubernetes
run=${K8S_DIR:?name a folder for the state of the cluster} pki=$K8S_DIR/pki
export PATH=$tools/conda/bin:$tools/debian/usr/bin:$tools/debian/usr/sbin:$PATH
export KUBECONFIG=$run/super-admin.conf KUBECACHEDIR=$run/cache
export REGISTRY=10.200.0.1:5000
# A proxy of the caller cannot be reached from inside.
unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
controllers=(cpu cpuacct cpuset memory devices freezer blkio pids)
nodes=(1 2 3)
isolate=(unshare --fork --kill-child --pid --mount-proc --mount --net --uts --ipc --cgroup)

if [ "${IP_FAMILY:-4}" = 6 ]; then
  lan=fd00:200:: lan_bits=64 pods=fd00:244::/32 services=fd00:96::/112 anywhere=::/0
  pods_of() { echo "fd00:244:$1::/64"; }
else
  lan=10.200.0. lan_bits=24 pods=10.244.0.0/16 services=10.96.0.0/16 anywhere=0.0.0.0/0
  pods_of() { echo "10.244.$1.0/24"; }
fi
api=${lan}1

retry() {
  local end=$((SECONDS + 300))
  until "$@" &>/dev/null; do
    if ((SECONDS > end)); then echo "timed out: $*" >&2 && return 1; fi
    sleep 0.5
  done
}

daemon() { "$@" &>"$run/log/$(hostname)-$1.log" & }

# Moves this shell into a new cgroup below its own, so that the limits of the caller still hold. Prints the folders.
enter_cgroup() {
  local controller parent file
  for controller in "${controllers[@]}"; do
    parent=/sys/fs/cgroup/$controller$(sed -n "s/^[0-9]*:$controller://p" /proc/self/cgroup)
    mkdir "$parent/$1"
    echo "$parent/$1"
    if [ "$controller" = cpuset ]; then
      for file in cpuset.cpus cpuset.mems; do cat "$parent/$file" >"$parent/$1/$file"; done
    fi
    echo $$ >"$parent/$1/cgroup.procs"
  done
}

# In new namespaces: shows only the cluster's cgroups, and makes the settings of the machine read-only.
prepare_namespaces() {
  local name
  hostname "$1"
  ip link set lo up
  mount -t tmpfs tmpfs /run
  umount -R /sys
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  for name in "${controllers[@]}"; do
    mkdir "/sys/fs/cgroup/$name"
    mount -t cgroup -o "$name" cgroup "/sys/fs/cgroup/$name"
  done
  for name in kernel vm fs; do mount --bind -o ro "/proc/sys/$name" "/proc/sys/$name"; done
  # These belong to the network namespace.
  echo 1 >/proc/sys/net/ipv4/ip_forward
  if [ "${IP_FAMILY:-4}" = 6 ]; then
    echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
    echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
  fi
}

# The image of a pod's sandbox: BusyBox's sleep.
make_pause_image() (
  mkdir -p "$run/pause/root/bin"
  cd "$run/pause"
  cp "$tools/debian/bin/busybox" root/bin/sleep
  tar -C root -cf layer.tar .
  cat >config.json <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Entrypoint": ["/bin/sleep", "inf"], "User": "65535"},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c-64)"]}}
END
  echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' >manifest.json
  tar -cf ../pause.tar manifest.json config.json layer.tar
)

up() {
  if [ ! -e /sys/fs/cgroup/cpu/cpu.shares ] || [ "$(id -u)" != 0 ]; then
    echo "kubernetes: this test needs root, and a machine with cgroup v1" >&2
    exit 1
  fi
  if [ -e "$run/pid" ]; then echo "kubernetes: $run has a cluster: run $0 down first" >&2 && exit 1; fi
  mkdir -p "$run/log"
  make_pause_image
  cd "$run"
  setsid "$self" enter-control </dev/null &>log/up.log &
  until [ -e ready ]; do
    kill -0 $! 2>/dev/null || { tail log/up.log >&2 && exit 1; }
    sleep 0.5
  done
  "$self" load pause.tar
  "$self" in kubectl wait --for=condition=Ready nodes --all --timeout=300s >/dev/null
}

# The end of the first process of a PID namespace ends all others, and with them all mounts and networks.
down() {
  local cgroup
  if [ -s "$run/cgroups" ]; then
    # The number may belong to another process by now.
    if grep -qsx "$(cat "$run/pid")" "$(head -1 "$run/cgroups")/cgroup.procs"; then kill -KILL "$(cat "$run/pid")"; fi
    while read -r cgroup; do
      if [ -d "$cgroup" ]; then retry find "$cgroup" -depth -type d -delete; fi
    done <"$run/cgroups"
  fi
  if [ -d "$run/pause" ]; then rm -rf --one-file-system "$run"; fi
}

start_control_plane() {
  local kubeadm=(--cert-dir "$pki" --apiserver-advertise-address "$api")
  kubeadm+=(--kubernetes-version "$(kubeadm version -o short | cut -d- -f1)")
  kubeadm init phase certs all "${kubeadm[@]}" --service-cidr "$services"
  kubeadm init phase kubeconfig super-admin "${kubeadm[@]}" --kubeconfig-dir "$run"
  daemon etcd --data-dir /run/etcd
  daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$api" --service-cluster-ip-range "$services" \
    --authorization-mode RBAC --client-ca-file "$pki/ca.crt" --kubelet-preferred-address-types InternalIP \
    --tls-cert-file "$pki/apiserver.crt" --tls-private-key-file "$pki/apiserver.key" \
    --kubelet-client-certificate "$pki/apiserver-kubelet-client.crt" --kubelet-client-key "$pki/apiserver-kubelet-client.key" \
    --service-account-key-file "$pki/sa.pub" --service-account-signing-key-file "$pki/sa.key" \
    --service-account-issuer https://kubernetes.default.svc.cluster.local
  retry kubectl get --raw /readyz
  daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
    --root-ca-file "$pki/ca.crt" --service-account-private-key-file "$pki/sa.key"
  daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
  # The scenarios poll here, because each start of kubectl costs a tenth of a second.
  daemon kubectl proxy --port 8001
  # The cache also keeps "no such name" for 30 s, which shows faults in how nodes find each other.
  cat >Corefile <<END
.:53 {
  errors
  kubernetes cluster.local in-addr.arpa ip6.arpa {
    kubeconfig $KUBECONFIG $(kubectl config current-context)
    ttl 30
  }
  cache 30
  loadbalance
}
END
  daemon coredns -conf Corefile
}

control() {
  local n
  prepare_namespaces control
  ip link add lan type bridge
  ip addr add "$api/$lan_bits" dev lan
  ip addr replace "${REGISTRY%:*}/24" dev lan
  ip link set lan up
  echo "nameserver $api" >resolv.conf
  mount --bind resolv.conf /etc/resolv.conf
  # skopeo keeps a cache there, and needs a policy.
  mount -t tmpfs tmpfs /var/lib
  mkdir -p home/.config/containers
  echo '{"default": [{"type": "insecureAcceptAnything"}]}' >home/.config/containers/policy.json
  printf '[[registry]]\nlocation = "%s"\ninsecure = true\n' "$REGISTRY" >home/.config/containers/registries.conf
  echo "{version: 0.1, storage: {filesystem: {rootdirectory: $run/registry}}, http: {addr: '$REGISTRY'}}" >registry.yaml
  daemon docker-registry serve registry.yaml
  start_control_plane
  for n in "${nodes[@]}"; do
    mkdir -p "node$n"/{lib,log,cni}
    "$self" enter-node "$n" &
    echo $! >"node$n/pid"
    retry test -e "node$n/isolated"
    ip link add "node$n" master lan up type veth peer name eth0 netns $!
    ip route add "$(pods_of "$n")" via "${lan}1$n"
  done
  # Clients reach Services through the kube-proxy of node1, so that machine must stay up.
  ip route add "$services" via "${lan}11"
  for n in "${nodes[@]}"; do retry kubectl get node "node$n"; done
  touch ready
  wait
}

configure_node() {
  cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "$(pods_of "$1")", "routes": [{"dst": "$anywhere"}]}}]}
END
  # The plugin opt would write to /opt. Lowering an OOM score needs a capability that root may lack in a container.
  cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
grpc.address = "$PWD/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
cni = { bin_dir = "$tools/debian/usr/lib/cni", conf_dir = "$PWD/cni" }
registry.mirrors."$REGISTRY".endpoint = ["http://$REGISTRY"]
END
  # The disk is shared with the machine, so its use must not evict pods or images.
  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix://$PWD/containerd.sock
authentication: {x509: {clientCAFile: $pki/ca.crt}}
authorization: {mode: AlwaysAllow}
clusterDNS: ["$api"]
clusterDomain: cluster.local
resolvConf: ""
oomScoreAdj: 0
failSwapOn: false
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/volume-plugins
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: "0%"}
END
}

node() {
  local n=$1 other setting file
  cd "node$n"
  prepare_namespaces "node$n"
  touch isolated
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount --make-rshared /
  # The kubelet insists on these settings of the whole machine. It gets plain files that have them.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
  done
  retry ip link set eth0 up
  ip addr add "${lan}1$n/$lan_bits" dev eth0
  ip addr replace "${REGISTRY%:*}$n/24" dev eth0
  ip route add "$anywhere" via "$api"
  for other in "${nodes[@]}"; do
    if [ "$other" != "$n" ]; then ip route add "$(pods_of "$other")" via "${lan}1$other"; fi
  done
  configure_node "$n"
  daemon containerd --config containerd.toml
  retry test -S containerd.sock
  daemon kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "${lan}1$n"
  retry kubectl get node "node$n"
  # With a limit of connections, kube-proxy would write settings of the whole machine.
  daemon kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --cluster-cidr "$pods" --conntrack-max-per-core 0 \
    --oom-score-adj 0
  wait
}

case ${1:-} in
  up | down | control | node) "$@" ;;
  in)
    exec nsenter --target "$(pgrep -P "$(cat "$run/pid")")" --net --mount --pid --uts --wd="$PWD" env HOME="$run/home" "${@:2}"
    ;;
  load)
    for socket in "$run"/node*/containerd.sock; do ctr -a "$socket" -n k8s.io images import "$2" >/dev/null; done
    ;;
  enter-control)
    echo $$ >"$run/pid"
    enter_cgroup "memring-kubernetes-$$" >"$run/cgroups"
    # By default the whole cluster would get as much processor time as one process outside.
    echo 8192 >"$(head -1 "$run/cgroups")/cpu.shares"
    exec "${isolate[@]}" "$self" control
    ;;
  enter-node)
    enter_cgroup "node$2" >/dev/null
    exec "${isolate[@]}" "$self" node "$2"
    ;;
  *) sed -n '2,7s/^# //p' "$self" >&2 && exit 2 ;;
esac

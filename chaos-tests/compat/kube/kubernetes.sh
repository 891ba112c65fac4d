# A Kubernetes cluster of one node on the test host of ../run. Its files are in the current directory.
kube_dir=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
export COMPAT_CACHE=${COMPAT_CACHE:-$kube_dir/../../../target/compat}

# enter_test_host SCRIPT ORCA_BINARY: runs `SCRIPT --inside` on a test host, and exits with its code. The kubelet
# manages every cgroup that it sees, so the host gets a private root of them.
enter_test_host() {
  "$kube_dir/install-kubernetes" "$COMPAT_CACHE/kubernetes" || exit
  exec "$kube_dir/../../../tools/scripts/isolate" "$kube_dir/../run" --exec "$2" "$(readlink -f "$1")" --inside
}

# Hides what the kubelet would change on the real machine, and configures the network of pods.
prepare_node() {
  local setting name
  export PATH=$COMPAT_CACHE/kubernetes/bin:$PATH KUBECONFIG=$PWD/kubeconfig
  mount -t tmpfs tmpfs /var/lib
  mount -t tmpfs tmpfs /var/log

  # The kubelet requires these values of machine-wide sysctls. With protectKernelDefaults, it only reads them.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    name=${setting%=*}
    echo "${setting#*=}" >"sysctl-${name##*/}"
    mount --bind "sysctl-${name##*/}" "/proc/sys/$name"
  done

  # The network is the one in the guide.
  mkdir cni
  sed -n '/^{$/,/^}$/p' "$kube_dir/../../../docs/guides/kubelet.md" >cni/10-pods.conflist
}

# background NAME COMMAND...: starts a server that writes NAME.log, and its PID to NAME.pid.
background() { ("${@:2}" >>"$1.log" 2>&1 </dev/null & echo $! >"$1.pid"); }

# await WHAT COMMAND...: runs the command until it succeeds. Fails after three minutes.
await() {
  local deadline=$((SECONDS + 180))
  until "${@:2}" >await.out 2>&1; do
    if ((SECONDS > deadline)); then
      echo "timed out waiting until $1" && cat await.out
      return 1
    fi
    sleep 0.5
  done
}

# Starts etcd, the API server, the scheduler and the controllers. Only this host can reach them, so all is allowed.
start_control_plane() {
  openssl genrsa -out accounts.key 2048 2>/dev/null
  echo 'test-token,admin,admin,system:masters' >tokens.csv
  {
    kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
    kubectl config set-credentials admin --token test-token
    kubectl config set-context test --cluster test --user admin
    kubectl config use-context test
  } >/dev/null

  background etcd etcd --data-dir /var/lib/etcd
  background apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certificates \
    --token-auth-file tokens.csv --service-cluster-ip-range 10.96.0.0/24 --disable-admission-plugins ServiceAccount \
    --service-account-issuer test --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
  await "the API server is ready" kubectl get --raw /readyz

  background scheduler kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
  background controllers kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
    --controllers deployment,replicaset,job,nodelifecycle,garbagecollector
}

# start_kubelet SOCKET [SETTING]: starts the kubelet on a runtime, and waits until the node is ready.
start_kubelet() {
  cat >kubelet.yaml <<CONFIG
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix://$1
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
protectKernelDefaults: true
failSwapOn: false
makeIPTablesUtilChains: false
evictionHard: {memory.available: 10Mi}
imageGCHighThresholdPercent: 100
containerLogMaxSize: 64Ki
containerLogMonitorInterval: 3s
${2:-}
CONFIG
  background kubelet kubelet --config kubelet.yaml --kubeconfig kubeconfig
  await "the node is ready" kubectl wait --for condition=Ready --timeout 1s node/testhost
}

# Starts containerd at /run/containerd/containerd.sock. Its sandboxes need the image localhost/pause:1.
start_containerd() {
  cat >containerd.toml <<CONFIG
version = 2
root = "$PWD/containerd"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "/usr/lib/cni"
  conf_dir = "$PWD/cni"
CONFIG
  background containerd containerd --config containerd.toml
  await "containerd responds" ctr version
}

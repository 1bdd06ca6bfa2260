# shellcheck shell=bash disable=SC2154
# Sourcing this file after lib.sh starts Kubernetes, which is stopped on exit. Its nodes have the image of $HOLDLINE_BIN
# as $image:1 and $image:2.
needs docker=docker.io containerd=containerd runc=runc /usr/lib/cni/bridge=containernetworking-plugins gcc=gcc \
    strip=binutils ip=iproute2 /usr/sbin/iptables=iptables openssl=openssl
# shellcheck source=deploy/tests/kubernetes/tools.sh
. deploy/tests/kubernetes/tools.sh
conda_tools kubernetes kubernetes-{server,node,client}=1.34 kubernetes-helm=4 etcd coredns

image=local.test/holdline-$$
export PAUSE_IMAGE=$image:pause KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/kubectl
on_exit "docker rmi $image:{1,2,pause} >/dev/null"
deploy/image/build "$HOLDLINE_BIN" "$image:1"
docker tag "$image:1" "$image:2"
echo 'int pause(void); int main(void) { for (;;) pause(); }' | gcc -static -Os -xc - -o "$work/pause"
tar -C "$work" -c pause | docker import -c 'ENTRYPOINT ["/pause"]' - "$PAUSE_IMAGE"
docker save --output "$work/images.tar" "$image":{1,2,pause}

unshare --net --mount --pid --fork --mount-proc --kill-child deploy/tests/kubernetes/start "$work" &
kubernetes=$!
stop_kubernetes() {
    local init
    init=$(pgrep --parent $kubernetes) && kill -KILL "$init"
    wait $kubernetes
    # Only cgroups without processes can be removed.
    find /sys/fs/cgroup -depth -type d -path '*/k8s.io*' -exec rmdir {} + 2>/dev/null
}
on_exit stop_kubernetes

# Runs a program on the network of the Kubernetes nodes.
lan=(nsenter --target "$kubernetes" --net)
kubectl() { "${lan[@]}" kubectl "$@"; }
helm() { "${lan[@]}" helm "$@"; }

wait_for 180 "the Kubernetes nodes" kubectl wait --for=condition=Ready node/node{1,2,3}
kubectl create --validate=false --filename - <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END

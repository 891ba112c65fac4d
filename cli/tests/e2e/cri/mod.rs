//! Tests the Container Runtime Interface with the calls of a kubelet, and Debian's CNI plugins. `make test-kube` uses a
//! real kubelet.

mod containers;
mod images;
mod kubelet;
mod recovery;
mod sandboxes;
mod streams;

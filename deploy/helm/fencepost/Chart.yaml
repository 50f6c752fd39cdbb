apiVersion: v2
name: fencepost
description: A Raft-replicated job scheduler for work that must not run twice
version: 0.13.0
appVersion: "0.13.0"
kubeVersion: ">=1.30.0-0"  # pod scheduling gates

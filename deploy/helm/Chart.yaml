apiVersion: v2
name: holdline
description: A Raft-replicated SIP switch
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.30.0-0"

apiVersion: v2
name: holdline
description: A clustered SIP switch and media relay that keeps calls up when a node fails
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.30.0-0"

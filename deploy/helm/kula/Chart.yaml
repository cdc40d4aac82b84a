apiVersion: v2
name: kula
description: A leaderless, replicated store for Cassandra's drivers
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.30.0-0"

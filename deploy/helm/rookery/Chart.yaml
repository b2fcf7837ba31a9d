apiVersion: v2
name: rookery
description: A clustered MQTT broker for device fleets
type: application
version: 0.12.0
appVersion: "0.12.0"
kubeVersion: ">=1.27.0-0"
keywords: [mqtt, iot, broker]

apiVersion: v2
name: mews
description: Mews, a lightweight, S3-compatible object store
type: application
version: 0.12.0
appVersion: 0.12.0
annotations:
  # publish.sh replaces it.
  imageRepository: mews

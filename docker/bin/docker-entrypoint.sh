#!/bin/sh
# Replaces the entry points of the official image, of Bitnami's and of Confluent's. See src/image.
exec ferrokeeper image entry-point "$@"

#!/bin/sh
# Prints the zoo.cfg that the environment asks for. See src/image.
exec ferrokeeper image zoo-cfg "$@"

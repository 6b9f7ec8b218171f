"""The OpenStack Cinder driver for isergate. Only the module `driver` needs Cinder."""

__version__ = "0.0.0"  # set by deploy/dist

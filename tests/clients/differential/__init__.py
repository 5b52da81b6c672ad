"""Random requests whose answers must be the same on Ceph and on Spirula; `../compare.py` runs them."""

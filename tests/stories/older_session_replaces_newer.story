# Acknowledged: a session that began on n2 while nobody could reach the registrar n0 was replaced, when its client connected there
# again, by the older one that n0 still had: what it was subscribed to was lost.
nodes 3
c0 connects to n0 v5 kept
c0 leaves
c1 connects to n0 v5 kept
c1 leaves
c2 connects to n0 v5 kept
c2 leaves
c3 connects to n0 v5 kept
c3 leaves
stall n0
c0 connects to n2 v3 kept
c0 subscribes a/+ 1
c1 connects to n2 v3 kept
c1 subscribes a/+ 1
c2 connects to n2 v3 kept
c2 subscribes a/+ 1
c3 connects to n2 v3 kept
c3 subscribes a/+ 1
heal
c0 connects to n2 v3 kept
c1 connects to n2 v3 kept
c2 connects to n2 v3 kept
c3 connects to n2 v3 kept
c4 connects to n1 v5 clean
c4 publishes a/b 1

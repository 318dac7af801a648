# Unsuback, Routes: n0 cannot reach n2 and goes on with the older session that it has itself; what n2 had begun meanwhile ends. The checker took one for
# the other.
nodes 3
c0 connects to n0 v5 kept
c0 subscribes a/# 1
cut n0 n2
c0 connects to n2 v3 kept
c0 connects to n0 v5 kept
heal
c1 connects to n1 v5 kept
c1 publishes a/b 1
c1 publishes a/b 1

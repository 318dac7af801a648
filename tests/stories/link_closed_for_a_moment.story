# Shared: the link to the node of the older connection of c1 was closed for a moment when c1 connected to n1: that connection stayed for a second,
# and had what c0 should have had.
nodes 3
c1 connects to n2 v5 kept
c0 connects to n0 v5 clean
c1 subscribes $share/g/a/# 1
c0 subscribes $share/g/a/# 1
cut n2 n1
heal
c1 connects to n1 v5 clean

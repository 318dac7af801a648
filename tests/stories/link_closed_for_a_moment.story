# Shared: c1 connected to n1 while the link to its old node was briefly closed. The old connection stayed open, and got a message meant for c0.
nodes 3
c1 connects to n2 v5 kept
c0 connects to n0 v5 clean
c1 subscribes $share/g/a/# 1
c0 subscribes $share/g/a/# 1
cut n2 n1
heal
c1 connects to n1 v5 clean

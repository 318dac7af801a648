# NoLoss: n2 declared n1 down as soon as the link closed, because gossip still reported the previous partition. c3 missed a message.
nodes 3
stall n2
c3 connects to n1 v3 clean
c3 subscribes a/c 1
outlast
c4 connects to n2 v5 clean
settle
slow n1 n2 13
c4 sends a/c 1
kill n2
